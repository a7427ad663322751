# The command lines of the flake's derivations and apps, for `cargo xtask nix` to run. The builders here return their arguments.
let
  inherit (import ./flake-cases.nix) outputs;
  lib = (import ./stand-in.nix).lib // {
    importJSON = file: builtins.fromJSON (builtins.readFile file);
    importTOML = file: builtins.fromTOML (builtins.readFile file);
  };
  overridable = old: old // { overrideAttrs = change: old // change old; };

  package = import ./package.nix {
    inherit lib;
    stdenv = {
      buildPlatform.canExecute = _: true;
      hostPlatform = null;
    };
    callPackage = _: _: { platform.buildRustPackage = overridable; };
    buildPackages = null;
    installShellFiles = null;
    rustPlatform = null;
  };
  # The variable has the package's output when the scripts run.
  electrode = {
    inherit (package) version;
    outPath = "$package";
  };
  testPrograms = import ./test-programs.nix {
    inherit lib;
    callPackage = _: _: package;
  };
  image = import ./oci-image.nix {
    inherit lib electrode;
    cacert = null;
    dockerTools.buildLayeredImage =
      arguments:
      overridable {
        inherit (arguments) config;
        buildCommand = "mkdir layer && (cd layer && ${arguments.extraCommands}) && tar -czf $out layer";
      };
  };
  checks = outputs.checks.x86_64-linux;
in
{
  # What nixpkgs' hooks make of the package's attributes.
  package = ''
    cargo build --target $triple --offline --profile ${package.buildType} \
      --features=${lib.concatStringsSep "," package.buildFeatures} ${toString package.cargoBuildFlags}
    install -D target/$triple/${package.buildType}/${package.meta.mainProgram} -t $out/bin
    ${package.postInstall}
  '';
  checks = map (check: check.buildPhase) (
    builtins.filter (check: check ? buildPhase) (builtins.attrValues (removeAttrs checks [ "module" ]))
  );
  testPrograms = testPrograms.buildPhase + testPrograms.installPhase;
  objects = import ./bpf-objects.nix {
    inherit lib electrode;
    runCommand =
      _: _: script:
      script;
  };
  image = { inherit (image) buildCommand config; };
  apps = builtins.mapAttrs (
    _: app: builtins.replaceStrings [ (toString ./package.nix) ] [ "$package" ] app.program
  ) outputs.apps.x86_64-linux;
}
