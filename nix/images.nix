# Disk images of nix/host.nix: qcow2 and raw by disk-image.nix, ISO by the installation media's module.
{
  lib,
  nixpkgs,
  self,
}:
let
  systems = [
    "x86_64-linux"
    "aarch64-linux"
  ];

  disk =
    system: format: name:
    nixpkgs.legacyPackages.${system}.callPackage ./disk-image.nix {
      inherit format;
      machine = self.nixosConfigurations."${name}-${lib.removeSuffix "-linux" system}".config;
    };

  iso =
    system:
    (lib.nixosSystem {
      modules = [
        "${nixpkgs}/nixos/modules/installer/cd-dvd/iso-image.nix"
        (import ./host.nix self)
        {
          nixpkgs.hostPlatform = system;
          isoImage.makeEfiBootable = true;
          isoImage.makeUsbBootable = true;
          # The root file system is in memory. Without this disk the machine still boots, and start-replica.sh refuses.
          fileSystems."/var/lib/private/electrode" = {
            device = "/dev/disk/by-label/electrode";
            fsType = "ext4";
            options = [
              "nofail"
              "x-systemd.device-timeout=30s"
            ];
          };
          systemd.services.electrode.after = [ "var-lib-private-electrode.mount" ];
        }
      ];
    }).config.system.build.isoImage;
in
lib.genAttrs systems (system: {
  qcow2 = disk system "qcow2" "replica-vm";
  raw = disk system "raw" "replica";
  iso = iso system;
})
