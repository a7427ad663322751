# Complete systems: what the images contain, for each architecture.
{
  lib,
  self,
}:
let
  # Nix's database has the time of each entry, so an image has only a list of its store paths.
  registration =
    { config, ... }:
    {
      systemd.services.register-nix-paths = {
        description = "Registration of the image's store paths";
        # Before any ordinary service, since a garbage collection would delete the unregistered system.
        wantedBy = [ "sysinit.target" ];
        after = [ "local-fs.target" ];
        before = [ "sysinit.target" ];
        unitConfig.DefaultDependencies = false;
        unitConfig.ConditionPathExists = "/nix-path-registration";
        serviceConfig.Type = "oneshot";
        script = ''
          ${config.nix.package.out}/bin/nix-store --load-db < /nix-path-registration
          sync -f /nix/var
          rm /nix-path-registration
        '';
      };
    };

  host =
    system: modules:
    lib.nixosSystem {
      modules = modules ++ [
        (import ./host.nix self)
        ./disk.nix
        registration
        { nixpkgs.hostPlatform = system; }
      ];
    };

  # The installer's drivers bring all of linux-firmware, which no virtual device needs.
  virtual = {
    hardware.enableRedistributableFirmware = lib.mkForce false;
  };
in
{
  replica-x86_64 = host "x86_64-linux" [ ];
  replica-aarch64 = host "aarch64-linux" [ ];
  replica-vm-x86_64 = host "x86_64-linux" [ virtual ];
  replica-vm-aarch64 = host "aarch64-linux" [ virtual ];
}
