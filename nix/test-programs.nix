# The test programs that scenarios run in a machine, under the names that they have in the plain runner's guests.
{ lib, callPackage }:
(callPackage ./package.nix { }).overrideAttrs (_: {
  pname = "electrode-test-programs";
  # Tests include pages of the manual, which the package doesn't need. A changed scenario or machine rebuilds nothing.
  src = lib.fileset.toSource {
    root = ../.;
    fileset = lib.fileset.difference ../. (
      lib.fileset.unions [
        ../nix
        ../nixos-modules
        ../vm-tests
      ]
    );
  };
  # These programs have no manual pages.
  postInstall = "";
  # In one command, so that the dependencies have one set of features and are built once.
  buildPhase = ''
    runHook preBuild
    cargo test --profile ci --offline --no-run -p bpf-asm --test bpf_asm -p electrode-bpf-oracle --test oracle \
      -p electrode-dataplane --test kernel -p electrode-cli --test system
  '';
  installPhase = ''
    runHook preInstall
    mkdir -p $out/bin
    for pair in bpf_asm:bpf-asm-tests oracle:oracle-tests \
      kernel:dataplane-kernel-tests system:system-tests; do
      built=$(find target -type f -executable -name "''${pair%%:*}-*" | head -n 1)
      install -D "$built" "$out/bin/''${pair##*:}"
    done
    runHook postInstall
  '';
  meta = { };
})
