# Rules for the flake's checks, VM tests and images. The outputs are evaluated with a nixpkgs whose builders return their
# arguments, so this sees what the flake asks for, and not what nixpkgs makes of it.
let
  inherit (builtins)
    all
    any
    attrNames
    attrValues
    concatLists
    concatMap
    elem
    filter
    head
    isAttrs
    isFunction
    isList
    isPath
    listToAttrs
    mapAttrs
    ;
  standIn = import ./stand-in.nix;

  # What nixpkgs' own modules add to the settings in image-settings.nix. As there, they come after ours.
  # `checks.image-settings` compares the result with that of nixpkgs.
  nixpkgsDefaults.services = {
    openssh.authorizedKeysFiles = [
      "%h/.ssh/authorized_keys"
      "/etc/ssh/authorized_keys.d/%u"
    ];
    cloud-init.settings = {
      users = [ "root" ];
      disable_root = false;
    };
  };

  ordered =
    items:
    filter (item: !(item ? after)) items
    ++ concatMap (item: lib.optional (item ? after) item.after) items;

  merge = builtins.zipAttrsWith (
    _: values:
    if all isList values then
      ordered (concatLists values)
    else if all isAttrs values then
      merge values
    else
      head values
  );

  lib = standIn.lib // {
    inherit mapAttrs;
    makeBinPath = packages: builtins.concatStringsSep ":" (map (package: "${package}/bin") packages);
    mkDefault = value: value;
    mkForce = value: value;
    mkAfter = map (item: {
      after = item;
    });
    hydraJob = value: value;
    importJSON = file: builtins.fromJSON (builtins.readFile file);
    genAttrs =
      names: f:
      listToAttrs (
        map (name: {
          inherit name;
          value = f name;
        }) names
      );
    filterAttrs = f: set: removeAttrs set (filter (name: !f name set.${name}) (attrNames set));
    mapAttrsToList = f: set: attrValues (mapAttrs f set);
    concatMapAttrs = f: set: builtins.foldl' (a: b: a // b) { } (lib.mapAttrsToList f set);
    # Merges the modules of this directory. An image is its configuration.
    nixosSystem =
      { modules }:
      let
        system = head (
          concatMap (module: lib.optional (module ? nixpkgs) module.nixpkgs.hostPlatform) modules
        );
        arguments = {
          inherit lib;
          pkgs = packagesFor system;
          config.services.electrode = {
            enable = false;
            package = "/usr";
          };
        };
        definitions =
          module:
          if isPath module then
            definitions (import module)
          else if isFunction module then
            definitions (module arguments)
          else if isAttrs module && !(module ? options) then
            [ (module.config or module) ] ++ concatMap definitions (module.imports or [ ])
          else
            [ ];
        config = merge (concatMap definitions modules ++ [ nixpkgsDefaults ]);
      in
      {
        config = config // {
          system.build.isoImage = config;
        };
      };
  };

  packagesFor =
    system:
    lib.genAttrs (
      attrNames (lib.importJSON ./inputs.json).programs
      ++ [
        "linuxPackages"
        "linuxPackages_6_12"
        "linuxPackages_latest"
      ]
    ) (name: name)
    // {
      stdenv.hostPlatform = {
        inherit system;
        isAarch64 = system == "aarch64-linux";
      };
      runCommand =
        name: _: _:
        name;
      emptyFile = "/empty";
      nixfmt = "nixfmt";
      runtimeShell = "/bin/sh";
      writeText = name: _: "/nix/store/${name}";
      writeShellScript = _: text: text;
      writeShellScriptBin = _: text: text;
      testers.runNixOSTest = test: test // { outPath = "/${test.name}"; };
      linkFarm = _: links: links;
      callPackage =
        file: arguments:
        arguments
        // {
          outPath = toString file;
          meta.description = "";
          tools = [ ];
          overrideAttrs =
            change:
            let
              changed = change { nativeBuildInputs = [ ]; };
            in
            changed // { outPath = "/${changed.pname}"; };
        };
    };

  flake = import ../flake.nix;
  nixpkgs = {
    inherit lib;
    outPath = "/nixpkgs";
    legacyPackages = lib.genAttrs [ "x86_64-linux" "aarch64-linux" ] packagesFor;
  };
  outputsWith = previous: flake.outputs { inherit nixpkgs previous self; };
  self = outputsWith "/previous";

  checks = self.checks.x86_64-linux;
  tests = removeAttrs self.legacyPackages.x86_64-linux [ "checks-without-kvm" ];
  # These checks evaluate a whole NixOS system, and have no inputs.
  needNixpkgs = [ "module" ];
  vmChecks = attrValues (lib.filterAttrs (name: _: lib.hasPrefix "vm-" name) checks);
  # The length of the chain of VM checks that wait for this one.
  followers =
    check:
    let
      next = filter (test: lib.hasInfix "# ${check}\n" test.testScript) vmChecks;
    in
    if next == [ ] then 0 else 1 + followers (head next);
  # Whether Nix needs KVM for a check: it is a VM test, or has one among its inputs at any depth.
  needsKvm =
    check:
    isAttrs check
    && (
      check ? testScript || any needsKvm (concatMap toList (attrValues (removeAttrs check [ "src" ])))
    );
  toList = value: if isList value then value else [ value ];
  buildsOf = test: test.nodes.replica0.systemd.tmpfiles.rules or [ ];
  packagesOf = node: node.environment.systemPackages;
  locked = (lib.importJSON ../flake.lock).nodes.root.inputs;
  upgradeWithoutPrevious = buildsOf (outputsWith nixpkgs).legacyPackages.x86_64-linux.vm-upgrade;

  disk = self.nixosConfigurations.replica-x86_64.config;
  iso = self.packages.x86_64-linux.image-iso;
  arm = [
    self.nixosConfigurations.replica-aarch64.config
    self.packages.aarch64-linux.image-iso
  ];
  everyImage =
    rule:
    all rule (
      [
        disk
        iso
      ]
      ++ arm
    );

  rules = {
    "checks.tests has a bash with `complete`" =
      elem "bashInteractive-commands" checks.tests.nativeBuildInputs;
    "`nix flake check` runs its VM tests one at a time, after the other tests" =
      vmChecks != [ ]
      && any (check: followers check == builtins.length vmChecks) [
        checks.tests
        checks.clippy
      ];
    "only the checks vm-* need KVM" = all (name: needsKvm checks.${name} == lib.hasPrefix "vm-" name) (
      attrNames (removeAttrs checks needNixpkgs)
    );
    "a VM test that is built by its name waits for no other" = all (
      test: !lib.hasInfix "# /electrode-" test.testScript
    ) (attrValues tests);
    "checks-without-kvm has all other checks" =
      attrNames self.legacyPackages.x86_64-linux.checks-without-kvm
      == attrNames (removeAttrs checks (attrNames tests));
    "`nix flake check` boots only the default kernel" = all (
      test: all (node: node.boot.kernelPackages == "linuxPackages") (attrValues test.nodes)
    ) vmChecks;
    "the other VM tests are reachable by name" =
      tests ? vm-failover-6-12 && tests ? vm-hooks-newest && tests ? vm-upgrade;
    "both drivers change a replica's command with the same scripts" =
      all
        (
          name:
          elem (builtins.readFile (../vm-tests/guest + "/${name}")) (
            packagesOf tests.vm-power-cut.nodes.replica0
          )
        )
        [
          "electrode-binary"
          "electrode-options"
        ];
    "a scenario that runs test programs has them" = any (
      package: lib.hasInfix "test-programs.nix" (toString package)
    ) (packagesOf tests.vm-hooks.nodes.machine);
    "vm-upgrade starts from the previous release" =
      elem "L+ /opt/electrode-previous - - - - /previous/nix/package.nix" (buildsOf tests.vm-upgrade);
    "no check fetches the previous release" = all (
      test: !(test.nodes ? replica0) || !any (lib.hasInfix "previous") (buildsOf test)
    ) vmChecks;
    "flake.lock has the placeholder for the previous release" =
      locked.previous == [ flake.inputs.previous.follows ];
    "vm-upgrade refuses that placeholder" =
      !(builtins.tryEval (builtins.deepSeq upgradeWithoutPrevious true)).success;
    "the images have drivers for virtio and other disks" = everyImage (
      image: image.hardware.enableAllHardware
    );
    "only the virtual machine's image lacks linux-firmware" =
      !self.nixosConfigurations.replica-vm-x86_64.config.hardware.enableRedistributableFirmware
      && !(disk.hardware ? enableRedistributableFirmware);
    "the images take SSH keys from cloud-init and from credentials" = everyImage (
      image:
      image.services.cloud-init.enable
      && any (lib.hasPrefix "/run/credentials/") image.services.openssh.authorizedKeysFiles
    );
    "cloud-init puts root's key where it survives a reboot" = everyImage (
      image: head image.services.openssh.authorizedKeysFiles == "%h/.ssh/authorized_keys"
    );
    "the NixOS test driver lints every scenario, and checks its types" = all (
      test: !(test ? skipLint || test ? skipTypeCheck)
    ) (attrValues tests);
    "the images start their replica after cloud-init has written its files" = everyImage (
      image: elem "cloud-init.service" image.systemd.services.electrode.after
    );
    "the images have a console on the screen" = everyImage (
      image: elem "console=tty0" image.boot.kernelParams
    );
    "the aarch64 images have a console on ttyAMA0" = all (
      image: any (lib.hasPrefix "console=ttyAMA0") image.boot.kernelParams
    ) arm;
    "the ISO boots from USB" = iso.isoImage.makeUsbBootable;
    "the ISO's replica waits for the disk that holds its state directory" =
      iso.fileSystems ? "/var/lib/private/${iso.systemd.services.electrode.serviceConfig.StateDirectory}"
      && elem "var-lib-private-electrode.mount" iso.systemd.services.electrode.after;
  };
in
{
  broken = filter (rule: !rules.${rule}) (attrNames rules);
  imageSettings = import ./image-settings.nix disk;
  testScripts = mapAttrs (_: test: {
    inherit (test) testScript;
    machines = attrNames test.nodes;
  }) tests;
  outputs = self;
  imageUnit = disk.systemd.services.electrode;
}
