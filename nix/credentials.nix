# A replica that gets its index, configuration, flags and keys when it starts, as systemd credentials: from the hypervisor,
# or from /etc/credstore, where cloud-init can write them. A system that enables the module has the module's replica instead.
{
  config,
  lib,
  pkgs,
  ...
}:
let
  cfg = config.services.electrode;
  start = pkgs.writeText "electrode-start" (builtins.readFile ./start-replica.sh);
in
{
  config = lib.mkIf (!cfg.enable) {
    systemd.services.electrode = import ../nixos-modules/unit.nix {
      inherit lib;
      accelerated = true;
      stateDirectory = "electrode";
      unit = {
        description = "Electrode replica";
        after = [
          "network-online.target"
          "cloud-init.service"
        ];
      };
      service = {
        ExecStart = "${pkgs.runtimeShell} ${start} ${lib.getExe cfg.package}";
        ImportCredential = "electrode.*";
        RuntimeDirectory = "electrode";
        # Commands need the configuration while the replica is stopped, too.
        RuntimeDirectoryPreserve = true;
      };
    };
    environment.variables.ELECTRODE_CONFIG = "/run/electrode/config.txt";
    # The ports aren't known when the image is built.
    networking.firewall.enable = lib.mkDefault false;
  };
}
