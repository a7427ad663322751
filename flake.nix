{
  description = "Electrode: state-machine replication whose hot path runs in the Linux kernel";

  inputs.nixpkgs.url = "github:NixOS/nixpkgs/nixos-26.05";

  # The release that `vm-upgrade` starts from. The project has no public URL, so this is a placeholder
  # that `--override-input` replaces.
  inputs.previous = {
    follows = "nixpkgs";
    flake = false;
  };

  outputs =
    {
      self,
      nixpkgs,
      previous,
    }:
    let
      inherit (nixpkgs) lib;
      systems = [
        "x86_64-linux"
        "aarch64-linux"
      ];
      forAllSystems = f: lib.genAttrs systems (system: f nixpkgs.legacyPackages.${system});
      modules = {
        electrode = import ./nixos-modules/electrode.nix self;
        archive = import ./nixos-modules/archive.nix self;
        bench-client = import ./nixos-modules/bench-client.nix self;
      };
      images = import ./nix/images.nix { inherit lib nixpkgs self; };
      noPrevious = ''
        vm-upgrade needs the previous release. In a clone, add:
        --override-input previous "git+file://$PWD?rev=$(git rev-parse dd2306ed)"
      '';
    in
    {
      # `nix flake check` evaluates outputs in the order in which it has first read their names. The VM tests need the most
      # memory, so they come before the images, whose configurations the evaluator keeps.
      checks = forAllSystems (pkgs: import ./nix/checks.nix { inherit lib pkgs self; });

      packages = forAllSystems (
        pkgs:
        let
          electrode = pkgs.callPackage ./nix/package.nix { };
          image = name: images.${pkgs.stdenv.hostPlatform.system}.${name};
        in
        {
          default = electrode;
          inherit electrode;
          bpf-objects = pkgs.callPackage ./nix/bpf-objects.nix { inherit electrode; };
          oci-image = pkgs.callPackage ./nix/oci-image.nix { inherit electrode; };
          image-qcow2 = image "qcow2";
          image-raw = image "raw";
          image-iso = image "iso";
        }
      );

      overlays.default = final: _prev: { electrode = final.callPackage ./nix/package.nix { }; };

      apps = forAllSystems (
        pkgs:
        let
          package = self.packages.${pkgs.stdenv.hostPlatform.system}.electrode;
          app = description: program: {
            type = "app";
            program = "${program}";
            meta = { inherit description; };
          };
          # A subcommand as an app of its own; what follows `--` is its arguments.
          subcommand =
            name:
            pkgs.writeShellScript "electrode-${name}" ''
              export PATH=${lib.makeBinPath [ pkgs.iproute2 ]}:$PATH
              exec ${lib.getExe package} ${name} "$@"
            '';
        in
        {
          default = app package.meta.description (lib.getExe package);
          electrode = app package.meta.description (lib.getExe package);
          demo = app "A group on this machine, under load and through a fail-over" (subcommand "demo");
          bench = app "A load generator for a running group" (subcommand "bench");
        }
      );

      nixosModules = modules // {
        default = modules.electrode;
      };

      nixosConfigurations = import ./nix/hosts.nix { inherit lib self; };

      devShells = forAllSystems (pkgs: {
        default = pkgs.mkShell {
          packages = (pkgs.callPackage ./nix/rust.nix { }).tools ++ [
            pkgs.bpftools
            pkgs.deadnix
            pkgs.ethtool
            pkgs.iproute2
            pkgs.python3
            pkgs.qemu
            self.formatter.${pkgs.stdenv.hostPlatform.system}
          ];
        };
      });

      # Every VM test, with all its attributes, such as `driverInteractive`, and all other checks as one.
      legacyPackages = forAllSystems (
        pkgs:
        import ./nix/vm-tests.nix {
          inherit lib pkgs self;
          previous = if "${previous}" == "${nixpkgs}" then throw noPrevious else previous;
        }
        // {
          checks-without-kvm = pkgs.linkFarm "electrode-checks" (
            lib.filterAttrs (name: _: !lib.hasPrefix "vm-" name) self.checks.${pkgs.stdenv.hostPlatform.system}
          );
        }
      );

      # Before 25.11 `nixfmt` was the formatter of the classic style.
      formatter = forAllSystems (
        pkgs: if lib.versionAtLeast lib.version "25.11" then pkgs.nixfmt else pkgs.nixfmt-rfc-style
      );
    };
}
