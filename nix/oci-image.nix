# A container image with the command alone. The fast path needs the host's network and CAP_BPF, CAP_NET_ADMIN, CAP_PERFMON.
{
  lib,
  dockerTools,
  electrode,
}:
let
  image = dockerTools.buildLayeredImage {
    name = "electrode";
    tag = electrode.version;
    contents = [ electrode ];
    config = {
      Entrypoint = [ (lib.getExe electrode) ];
      WorkingDir = "/var/lib/electrode";
      Volumes."/var/lib/electrode" = { };
    };
  };
in
# nixpkgs' archive names the owner of the builder's store, which depends on how Nix is installed. So it is packed again.
image.overrideAttrs (old: {
  buildCommand = ''
    ${old.buildCommand}
    mkdir image
    tar -xzf $out -C image
    cd image
    tar -c --sort=name --mtime=@1 --owner=0 --group=0 --numeric-owner --mode=a=rX,u+w,a-s * | gzip -n > $out
  '';
})
