# The `electrode` command. Nothing of the build folder or of the time of the build gets into it, so that two builds are equal.
{
  lib,
  stdenv,
  buildPackages,
  callPackage,
  installShellFiles,
  rustPlatform,
}:
(callPackage ./rust.nix { inherit rustPlatform; }).platform.buildRustPackage {
  pname = "electrode";
  inherit ((lib.importTOML ../Cargo.toml).workspace.package) version;
  src = lib.fileset.toSource {
    root = ../.;
    fileset = lib.fileset.unions (map (name: ../. + "/${name}") (lib.importJSON ./inputs.json).files);
  };
  cargoLock.lockFile = ../Cargo.lock;
  buildType = "dist";
  buildFeatures = [ "post-quantum" ];
  cargoBuildFlags = [
    "--package"
    "electrode-cli"
  ];
  # Tests that load programs and make namespaces can't run in the build's sandbox; `checks.tests` runs the others.
  doCheck = false;
  nativeBuildInputs = [ installShellFiles ];
  # The command prints its manual pages and completions. If this machine can't run it, since it is
  # for another architecture, one for this machine prints them.
  postInstall =
    let
      electrode =
        if stdenv.buildPlatform.canExecute stdenv.hostPlatform then
          "$out/bin/electrode"
        else
          lib.getExe (buildPackages.callPackage ./package.nix { });
    in
    ''
      ${electrode} man --output-dir manual
      installManPage manual/*
      for shell in bash zsh fish; do
        ${electrode} completions $shell > completions.$shell
        installShellCompletion --cmd electrode --$shell completions.$shell
      done
    '';
  meta = {
    description = "State-machine replication whose hot path runs in the Linux kernel";
    license = with lib.licenses; [
      mit
      asl20
    ];
    mainProgram = "electrode";
    platforms = lib.platforms.linux;
  };
}
