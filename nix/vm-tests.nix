# The scenarios of vm-tests under the NixOS test driver: `vm-SCENARIO` on nixpkgs' default kernel, and
# `vm-SCENARIO-KERNEL` on each other kernel that it is meant for. Names and addresses are
# those of the plain QEMU runner: interface eth1, 192.168.1.N in the order of the machines' names.
{
  lib,
  pkgs,
  previous,
  # A derivation that has to be built before a test starts.
  after ? "",
  self,
}:
let
  scenarios = lib.importJSON ../vm-tests/scenarios.json;

  # A kernel that has run out is a `throw` in nixpkgs, one that isn't there yet is no attribute.
  has =
    name:
    let
      tried = builtins.tryEval (pkgs.${name} or null);
    in
    if tried.success then tried.value else null;

  # Those that this nixpkgs has; the newest is always there.
  kernels =
    lib.filterAttrs (_: packages: packages != null) {
      "5.10" = has "linuxPackages_5_10";
      "5.15" = has "linuxPackages_5_15";
      "6.1" = has "linuxPackages_6_1";
      "6.6" = has "linuxPackages_6_6";
      "6.12" = has "linuxPackages_6_12";
    }
    // {
      default = pkgs.linuxPackages;
      newest = pkgs.linuxPackages_latest;
    };

  # Scenarios name Debian's kernels; what is meant for 6.1 is meant for its neighbours too.
  meant =
    scenario: kernel:
    builtins.elem (
      {
        "5.15" = "6.1";
        "6.6" = "6.12";
        default = "6.12";
      }
      .${kernel} or kernel
    ) (if scenario ? manual then [ "6.12" ] else scenario.kernels);

  electrode = self.packages.${pkgs.stdenv.hostPlatform.system}.electrode;
  tests = pkgs.callPackage ./test-programs.nix { };

  # The plain runner's own scripts. Bash takes their first line for a comment.
  guestCommand =
    name: pkgs.writeShellScriptBin name (builtins.readFile (../vm-tests/guest + "/${name}"));

  machine =
    scenario: script: packages: name:
    let
      group = import ./vm-replica.nix scenario.machines;
      text = lib.concatMapStrings (one: "replica ${one.address}:${toString one.port}\n") group.replicas;
      builds = {
        current = electrode;
      }
      // lib.optionalAttrs (scenario.previous or false) {
        previous = pkgs.callPackage "${previous}/nix/package.nix" { };
      };
    in
    {
      imports = [ self.nixosModules.electrode ];
      boot.kernelPackages = packages;
      boot.kernelModules = [
        "sch_netem"
        "veth"
        "bridge"
      ];
      # As in the plain runner. `patching` tests nothing on one processor.
      virtualisation.cores = if builtins.length scenario.machines == 1 then 2 else 1;
      virtualisation.memorySize = 1024;
      virtualisation.vlans = [ 1 ];
      networking.firewall.enable = false;
      environment.systemPackages = [
        electrode
        pkgs.iproute2
        (guestCommand "electrode-binary")
        (guestCommand "electrode-options")
      ]
      # The test programs take long to build, and their names all end like this.
      ++ lib.optional (lib.hasInfix "-tests" script) tests;
      systemd.tmpfiles.rules = lib.mapAttrsToList (
        build: package: "L+ /opt/electrode-${build} - - - - ${package}"
      ) builds;
      environment.etc = lib.mkIf (!(group.settings ? ${name}) && group.replicas != [ ]) {
        "electrode/config.txt".text = text;
      };
      services.electrode = group.settings.${name} or { };
    };

  # A machine of the manual's production set-up, or its client. NixOS's firewall is on by default.
  manualMachine =
    scenario: packages: name:
    let
      manual = import ./vm-manual.nix self scenario;
      forced = settings: { services.electrode = lib.mapAttrs (_: lib.mkForce) settings; };
      # The manual installs the secrets before the first deployment, but a test's machine boots a deployed system.
      afterSecrets =
        unit:
        lib.genAttrs [ unit "${unit}-files" ] (_: {
          unitConfig.ConditionPathExists = "/var/lib/secrets";
        });
      replica =
        { config, extendModules, ... }:
        {
          # A test machine has switch-to-configuration only on request.
          system.switch.enable = true;
          # The evaluator would keep the configuration of a `specialisation`. Of these systems it keeps only the paths.
          environment.etc.deployments.source = pkgs.linkFarm "deployments" (
            lib.mapAttrs (
              _: settings:
              let
                modules = [
                  (forced settings)
                  { environment.etc.deployments.enable = false; }
                ];
              in
              "${(extendModules { inherit modules; }).config.system.build.toplevel}"
            ) manual.deployments
          );
          systemd.services =
            afterSecrets "electrode"
            // lib.optionalAttrs config.services.electrode-archive.enable (afterSecrets "electrode-archive");
        };
      client = {
        environment.systemPackages = [
          electrode
          pkgs.openssl
          pkgs.redis
          (pkgs.python3.withPackages (python: [ python.redis ]))
        ];
        systemd.tmpfiles.rules = [
          "L+ /run/packages/backups.md - - - - ${../docs/operating/backups.md}"
          "L+ /run/packages/production.md - - - - ${../docs/operating/production.md}"
          "L+ /run/packages/redis_writer.py - - - - ${../vm-tests/scenarios/redis_writer.py}"
        ];
      };
      # The test driver provides nixpkgs, and its platform can't be set again.
      withoutPlatform =
        module: if builtins.isAttrs module then removeAttrs module [ "nixpkgs" ] else module;
    in
    {
      imports =
        if name == "client" then
          [ client ]
        else
          map withoutPlatform manual.modules.${name}
          ++ [
            (forced manual.overrides)
            replica
          ];
      boot.kernelPackages = packages;
      virtualisation.memorySize = 1024;
      virtualisation.diskSize = 4096;
      networking.interfaces.eth1.ipv4.addresses = [
        {
          address = manual.hosts.${name};
          prefixLength = 24;
        }
      ];
    };

  test =
    label: name: scenario: packages:
    let
      read = name: builtins.readFile (../vm-tests/scenarios + "/${name}.py");
      parts = [ "prelude" ] ++ lib.optional (scenario ? manual) "manual" ++ [ name ];
    in
    pkgs.testers.runNixOSTest {
      name = "electrode-${label}";
      nodes = lib.genAttrs scenario.machines (
        if scenario ? manual then manualMachine scenario packages else machine scenario (read name) packages
      );
      testScript = lib.concatStringsSep "\n" (map read parts ++ [ "# ${after}\n" ]);
    };
in
lib.concatMapAttrs (
  name: scenario:
  lib.concatMapAttrs (
    kernel: packages:
    let
      label =
        lib.removePrefix "nixos-" name
        + (if kernel == "default" then "" else "-${builtins.replaceStrings [ "." ] [ "-" ] kernel}");
    in
    lib.optionalAttrs (meant scenario kernel) { "vm-${label}" = test label name scenario packages; }
  ) kernels
) scenarios
