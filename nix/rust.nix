# The Rust that Cargo.toml asks for: that of nixpkgs if it is new enough, and otherwise the Rust project's own binaries.
{
  lib,
  stdenv,
  buildPackages,
  makeRustPlatform,
  rustPlatform,
}:
let
  required = (lib.importTOML ../Cargo.toml).workspace.package.rust-version;

  # The hashes are `xz_hash` of the package `rust` in https://static.rust-lang.org/dist/channel-rust-VERSION.toml.
  version = "1.100.1";
  hashes = {
    aarch64-unknown-linux-gnu = "480fe52727ce7372f0b2597c24e462bb3f25d1dc534a05c3e003cf7254e69153";
    x86_64-unknown-linux-gnu = "cf0d1dc00dbccc0bc63ec0bdb3da8bafe3e969cb3fbfa36dc5e6205467a50fea";
  };

  release =
    triple:
    buildPackages.fetchurl {
      url = "https://static.rust-lang.org/dist/rust-${version}-${triple}.tar.xz";
      sha256 =
        hashes.${triple}
          or (throw "Electrode for ${triple} needs a nixpkgs with Rust ${required} or later");
    };
  build = stdenv.buildPlatform.rust.rustcTarget;
  host = stdenv.hostPlatform.rust.rustcTarget;

  toolchain = buildPackages.stdenv.mkDerivation {
    pname = "rust-toolchain";
    inherit version;
    srcs = map release (
      lib.unique [
        build
        host
      ]
    );
    sourceRoot = ".";
    nativeBuildInputs = [ buildPackages.pkgsBuildBuild.autoPatchelfHook ];
    buildInputs = [
      buildPackages.stdenv.cc.cc.lib
      buildPackages.zlib
    ];
    installPhase = ''
      add() {
        bash "rust-${version}-$1/install.sh" --prefix="$out" --disable-ldconfig --components="$2"
      }
      add ${build} rustc,cargo,clippy-preview,rustfmt-preview,rust-std-${build}
      ${lib.optionalString (host != build) "add ${host} rust-std-${host}"}
      # On x86-64 rustc would link with its own lld, which doesn't record where the store's libraries are.
      linkers=$out/lib/rustlib/${build}/bin/gcc-ld
      mkdir -p "$linkers"
      ln -sf ${buildPackages.stdenv.cc.bintools}/bin/ld "$linkers/ld.lld"
    '';
    # Stripping would remove the metadata of the standard library.
    dontStrip = true;
    passthru = {
      targetPlatforms = lib.platforms.linux;
      badTargetPlatforms = [ ];
    };
    meta.sourceProvenance = [ lib.sourceTypes.binaryNativeCode ];
  };
in
if lib.versionAtLeast buildPackages.rustc.version required then
  {
    platform = rustPlatform;
    tools = with buildPackages; [
      cargo
      clippy
      rustc
      rustfmt
    ];
  }
else
  assert lib.assertMsg (lib.versionAtLeast version required)
    "nix/rust.nix needs Rust ${required}, as in Cargo.toml";
  {
    platform = makeRustPlatform {
      cargo = toolchain;
      rustc = toolchain;
    };
    tools = [ toolchain ];
  }
