# A module's command line: the flags of its options, those of its `settings`, and their form in a unit.
{ lib, pkgs }:
rec {
  # systemd expands specifiers in most settings of a unit.
  literal = builtins.replaceStrings [ "%" ] [ "%%" ];

  # The value of an Exec setting that gives the program exactly these words. It expands variables too.
  line =
    let
      quoted =
        word: if builtins.match "[[:alnum:],._+:@=/-]+" word != null then word else builtins.toJSON word;
      escaped = word: builtins.replaceStrings [ "$" ] [ "$$" ] (literal (quoted word));
      text = word: if builtins.isPath word then "${word}" else toString word;
    in
    words: lib.concatStringsSep " " (map (word: escaped (text word)) words);

  # A flag with the option that sets it. true is a flag without a value; null and false are no flag.
  flag =
    name: option: value:
    lib.optional (value != null && value != false) { inherit name option value; };

  words = builtins.concatMap (each: [ each.name ] ++ lib.optional (each.value != true) each.value);

  # The port of a flag's ADDRESS:PORT, as a list of one or none.
  port =
    address:
    let
      found = builtins.match ".*:0*([1-9][0-9]*)" (toString address);
    in
    lib.optionals (found != null) (map builtins.fromJSON found);

  settingsType = lib.types.attrsOf (
    lib.types.nullOr (
      lib.types.oneOf [
        lib.types.bool
        lib.types.int
        lib.types.float
        lib.types.str
        lib.types.path
      ]
    )
  );

  settingsDescription =
    subcommand:
    "Any other flags of `electrode ${subcommand}`, by their names without `--`. true is a flag without a value; false and null leave a flag out.";

  settingsFlags =
    settings:
    builtins.concatMap (name: flag "--${name}" "settings.${name}" settings.${name}) (
      builtins.attrNames settings
    );

  # The command refuses a flag that is given twice. `flags` are those of the other options of `service`.
  settingsAssertions =
    service: flags: settings:
    map (each: {
      assertion = settings.${lib.removePrefix "--" each.name} or null == null;
      message = "${service}.settings: the module already passes ${each.name}; set ${service}.${each.option} instead.";
    }) flags
    ++ map (name: {
      assertion = builtins.match "[a-z0-9][a-z0-9-]*" name != null;
      message = "${service}.settings: \"${name}\" is not the name of a flag; write it in lower case, and without `--`.";
    }) (builtins.attrNames settings);

  # For `system.checks`: a misspelt setting fails the build, and not the service.
  settingsChecks =
    service: subcommand: cfg:
    lib.optional (cfg.settings != { }) (
      pkgs.runCommand "electrode-${subcommand}-settings" { } ''
        ${lib.getExe cfg.package} ${subcommand} --help > help
        for name in ${lib.escapeShellArgs (builtins.attrNames cfg.settings)}; do
          grep -qE -- "^  --$name( |$)" help || {
            echo "${service}.settings.$name: no such flag; see electrode ${subcommand} --help" >&2
            exit 1
          }
        done
        touch "$out"
      ''
    );
}
