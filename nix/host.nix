# What every image contains: the command, the module, a kernel that takes the programs, drivers for common disks, and a
# login by SSH key. docs/operating/nixos.md says how a machine gets its settings.
self:
{
  config,
  lib,
  pkgs,
  ...
}:
let
  serial = [
    "console=ttyS0,115200"
  ]
  ++ lib.optional pkgs.stdenv.hostPlatform.isAarch64 "console=ttyAMA0,115200";
  cloudInit = [
    "cloud-init-local"
    "cloud-init"
    "cloud-config"
    "cloud-final"
  ];
in
{
  imports = [
    self.nixosModules.electrode
    ./credentials.nix
  ];

  # The newest kernel with long support on which the VM scenarios run.
  boot.kernelPackages = lib.mkDefault (pkgs.linuxPackages_6_12 or pkgs.linuxPackages);
  boot.kernelParams = [ "console=tty0" ] ++ serial;
  # The disk images' EFI partition has room for the kernels of about four generations.
  boot.loader.systemd-boot.configurationLimit = lib.mkDefault 3;
  # The drivers of NixOS's installer: virtio, NVMe, SATA, SCSI, USB, VMware and Hyper-V.
  hardware.enableAllHardware = true;
  # systemd reads a hypervisor's credentials through these, before it starts any unit.
  boot.initrd.availableKernelModules = [
    "dmi_sysfs"
    "qemu_fw_cfg"
  ];

  # Empty, so that cloud-init, DHCP or the credential `system.hostname` can set it.
  networking.hostName = lib.mkDefault "";
  networking.useNetworkd = true;

  services.cloud-init = {
    enable = true;
    network.enable = true;
  };
  # Without a data source, cloud-init would search for minutes, and SSH and the replica would wait for it.
  systemd.services = lib.genAttrs cloudInit (_: {
    unitConfig.ConditionCredential = "!electrode.index";
  });

  services.openssh = {
    enable = true;
    # cloud-init writes a key once, into the first of these files. That must survive a reboot.
    authorizedKeysFiles = lib.mkAfter [ "/run/credentials/@system/ssh.authorized_keys.%u" ];
    settings = {
      PermitRootLogin = "prohibit-password";
      PasswordAuthentication = false;
      KbdInteractiveAuthentication = false;
    };
  };

  environment.systemPackages = [
    config.services.electrode.package
    pkgs.bpftools
    pkgs.ethtool
  ];
  system.stateVersion = lib.mkDefault "24.11";
}
