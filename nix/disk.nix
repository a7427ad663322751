# The partitions and the boot loader of the disk images. The root file system grows to the size of the disk.
{ lib, ... }:
{
  boot.growPartition = true;
  boot.loader.grub.enable = false;
  boot.loader.systemd-boot.enable = true;
  # The EFI partition has room for the kernels of about four generations.
  boot.loader.systemd-boot.configurationLimit = lib.mkDefault 3;
  fileSystems."/" = {
    device = "/dev/disk/by-label/nixos";
    fsType = "ext4";
    autoResize = true;
  };
  fileSystems."/boot" = {
    device = "/dev/disk/by-label/ESP";
    fsType = "vfat";
  };
}
