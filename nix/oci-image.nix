# A container image with the command and the public CA certificates. The fast path needs the host's network and CAP_BPF, CAP_NET_ADMIN, CAP_PERFMON.
{
  lib,
  cacert,
  dockerTools,
  electrode,
}:
let
  image = dockerTools.buildLayeredImage {
    name = "electrode";
    tag = electrode.version;
    contents = [
      electrode
      cacert
    ];
    # For `import`, `restore` and a line `shards`.
    extraCommands = "mkdir -m 1777 tmp";
    config = {
      Env = [ "SSL_CERT_FILE=/etc/ssl/certs/ca-bundle.crt" ];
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
