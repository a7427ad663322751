# The machines of a scenario that follows the manual, for both drivers. golden/production.nix is the flake of nixos.md
# with the snippet of production.md, as `cargo xtask nix` pastes them. `electrode` is that flake's input.
electrode: scenario:
let
  flake = (import ./golden/production.nix).outputs {
    self = flake;
    inherit electrode;
    # The only path is the reader's file for the hardware.
    nixpkgs.lib.nixosSystem = { modules }: builtins.filter (module: !builtins.isPath module) modules;
  };
in
{
  modules = {
    replica0 = flake.nixosConfigurations.r0;
    replica1 = flake.nixosConfigurations.r1;
    replica2 = flake.nixosConfigurations.r2;
  };
  hosts = {
    replica0 = "10.0.0.1";
    replica1 = "10.0.0.2";
    replica2 = "10.0.0.3";
    client = "10.0.0.9";
  };
  # The only values of services.electrode that differ from the manual's.
  overrides = scenario.manual // {
    interface = "eth1";
  };
  # The configurations that a scenario can deploy besides.
  deployments = {
    changed = {
      memoryLimitMiB = 256;
      settings.io-threads = 2;
    };
    stopped.autoStart = false;
  };
}
