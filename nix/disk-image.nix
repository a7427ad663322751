# The disk image of a system with disk.nix, as `nixos.img` or `nixos.qcow2`. Two builds are equal, bit for bit.
{
  lib,
  stdenv,
  closureInfo,
  runCommand,
  writeText,
  dosfstools,
  e2fsprogs,
  mtools,
  qemu-utils,
  util-linux,
  machine,
  format,
}:
let
  inherit (machine.system.build) toplevel;
  inherit (stdenv.hostPlatform) efiArch;
  closure = closureInfo { rootPaths = [ toplevel ]; };
  loader = "${machine.systemd.package}/lib/systemd/boot/efi/systemd-boot${efiArch}.efi";
  # These files are where NixOS puts its own, so the first `nixos-rebuild` replaces them.
  entry = writeText "nixos-generation-1.conf" ''
    title NixOS
    sort-key nixos
    linux /EFI/nixos/kernel.efi
    initrd /EFI/nixos/initrd.efi
    options init=${toplevel}/init ${toString machine.boot.kernelParams}
  '';
in
runCommand "electrode-${format}"
  {
    nativeBuildInputs = [
      dosfstools
      e2fsprogs
      mtools
      util-linux
    ];
    # The image contains its system, and doesn't need it in the store.
    __structuredAttrs = true;
    unsafeDiscardReferences.out = true;
  }
  ''
    install -D ${loader} boot/EFI/BOOT/BOOT${lib.toUpper efiArch}.EFI
    install -D ${loader} boot/EFI/systemd/systemd-boot${efiArch}.efi
    install -D ${toplevel}/kernel boot/EFI/nixos/kernel.efi
    install -D ${toplevel}/initrd boot/EFI/nixos/initrd.efi
    install -D ${entry} boot/loader/entries/${entry.name}
    printf 'timeout 5\ndefault ${entry.name}\n' > boot/loader/loader.conf

    mkdir -p root/{boot,etc,nix/var/nix/profiles}
    touch root/etc/NIXOS
    ln -s ${toplevel} root/nix/var/nix/profiles/system-1-link
    ln -s system-1-link root/nix/var/nix/profiles/system
    cp ${closure}/registration root/nix-path-registration

    bash ${./make-disk.sh} boot root ${closure}/store-paths nixos.img
    mkdir -p $out/nix-support
    ${
      if format == "raw" then
        "mv nixos.img $out"
      else
        "${qemu-utils}/bin/qemu-img convert -m 1 -f raw -O qcow2 nixos.img $out/nixos.qcow2"
    }
    echo file ${format}-image $out/nixos.* > $out/nix-support/hydra-build-products
  ''
