# What `nix flake check` builds: the package and its tests, lints and formats, the module, and seven scenarios on
# nixpkgs' default kernel. The other scenarios and kernels are in `legacyPackages`.
{
  lib,
  pkgs,
  self,
}:
let
  electrode = self.packages.${pkgs.stdenv.hostPlatform.system}.electrode;
  inherit (lib.importJSON ./inputs.json) programs;
  rust = pkgs.callPackage ./rust.nix { };

  # Only these commands of a package. Tests use others where they find them, such as Redis's server.
  only =
    name: commands:
    pkgs.runCommand "${name}-commands" { } ''
      mkdir -p $out/bin
      for command in ${toString commands}; do
        ln -s "$(realpath -es ${lib.getBin pkgs.${name}}/bin/$command)" $out/bin/$command
      done
    '';

  # The package's build with another command in place of its own.
  cargo =
    name: inputs: command:
    electrode.overrideAttrs (old: {
      pname = "electrode-${name}";
      # Tests compare the code with pages and with the module, which the package doesn't need.
      src = self;
      after = before.${name} or null;
      nativeBuildInputs = old.nativeBuildInputs ++ inputs;
      buildPhase = ''
        runHook preBuild
        ${command}
      '';
      installPhase = "touch $out";
      meta = { };
    });

  # A real machine with the module in it. No name holds its configuration, so the evaluator frees that.
  host = {
    modules = [
      (import ./host.nix self)
      ./disk.nix
      {
        nixpkgs.hostPlatform = pkgs.stdenv.hostPlatform.system;
        services.electrode = {
          enable = true;
          index = 0;
          replicas = [
            { address = "10.0.0.1"; }
            { address = "10.0.0.2"; }
            { address = "10.0.0.3"; }
          ];
          interface = "eth0";
          groupKeyFile = "/var/lib/secrets/electrode-group-key";
          encrypt = true;
        };
      }
    ];
  };

  # The large checks run one after the other, whatever `max-jobs` is: together they would exhaust a laptop's memory,
  # and their timeouts. Each has the one before it among its inputs. The VM tests are last, since they need KVM.
  order = [
    "package"
    "tests"
    "clippy"
    "vm-boot"
    "vm-group"
    "vm-failover"
    "vm-partition"
    "vm-power-cut"
    "vm-production"
    "vm-shards"
  ];
  before = builtins.listToAttrs (
    builtins.genList (place: {
      name = builtins.elemAt order (place + 1);
      value = self.checks.${pkgs.stdenv.hostPlatform.system}.${builtins.elemAt order place};
    }) (builtins.length order - 1)
  );

  # A test holds on to its machines' configurations. hydraJob keeps only the derivation, and nothing else refers to this
  # import, so the evaluator can free each test. Its collector is conservative, and still keeps some of them.
  vmTests = lib.genAttrs (builtins.filter (lib.hasPrefix "vm-") order) (
    name:
    builtins.seq before.${name} lib.hydraJob
      (import ./vm-tests.nix {
        inherit lib pkgs self;
        previous = null;
        after = before.${name};
      }).${name}
  );
in
{
  package = electrode;
  bpf-objects = self.packages.${pkgs.stdenv.hostPlatform.system}.bpf-objects;

  clippy =
    cargo "clippy" rust.tools
      "cargo clippy --offline --workspace --all-targets --features bpf-asm/cli,electrode/testing -- -D warnings";

  rustfmt = cargo "rustfmt" rust.tools "cargo fmt --all --check";

  # The README's tests. Those that need root skip themselves by name. `cargo xtask test --sandbox` runs them
  # with only the commands of the same list.
  tests = cargo "tests" (lib.mapAttrsToList only programs) "cargo xtask test";

  # The scenarios that run the images' settings on Debian read them from this file.
  image-settings =
    let
      evaluated = import ./image-settings.nix self.nixosConfigurations.replica-x86_64.config;
    in
    if evaluated == lib.importJSON ./golden/image.json then
      pkgs.emptyFile
    else
      throw "nix/golden/image.json isn't what nixpkgs evaluates, ${builtins.toJSON evaluated}; correct nixpkgsDefaults in nix/flake-cases.nix";

  nixfmt =
    pkgs.runCommand "electrode-nixfmt"
      { nativeBuildInputs = [ self.formatter.${pkgs.stdenv.hostPlatform.system} ]; }
      ''
        nixfmt --check ${../flake.nix} ${../nix}/*.nix ${../nixos-modules}/*.nix
        touch $out
      '';

  module = pkgs.writeText "electrode.service" (
    builtins.unsafeDiscardStringContext
      (lib.nixosSystem host).config.systemd.units."electrode.service".text
  );
}
// vmTests
