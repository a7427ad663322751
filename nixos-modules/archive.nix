# `electrode archive` as a systemd service, on any machine that reaches the group (docs/operating/backups.md).
self:
{
  config,
  lib,
  pkgs,
  ...
}:
let
  cfg = config.services.electrode-archive;
  secrets = import ./secrets.nix { inherit config lib; };
  command = import ./command.nix { inherit lib pkgs; };
  files = import ./files.nix { inherit lib pkgs; };
  flags =
    command.flag "--config" "configFile" cfg.configFile
    ++ command.flag "--retention" "retention" cfg.retention
    ++ command.flag "--http" "metrics" cfg.metrics;
  # Its name stays when the file changes, so the unit has to name its source too.
  etc = config.environment.etc.${lib.removePrefix "/etc/" (toString cfg.configFile)} or null;
  replica = config.services.electrode or { enable = false; };
  keyFiles = builtins.filter (file: file != null) [
    cfg.groupKeyFile
    (cfg.settings.group-key-file or null)
  ];
in
{
  options.services.electrode-archive = {
    enable = lib.mkEnableOption "an archive of an Electrode group, from which any recent moment can be restored";

    package = lib.mkOption {
      type = lib.types.package;
      default = self.packages.${pkgs.stdenv.hostPlatform.system}.electrode;
      defaultText = lib.literalExpression "electrode.packages.\${system}.electrode";
      description = "The package that provides the `electrode` command.";
    };

    configFile = lib.mkOption {
      type = lib.types.path;
      default = "/etc/electrode/config.txt";
      description = "The group's configuration. The module of a replica writes the default.";
    };

    groupKeyFile = lib.mkOption {
      type = lib.types.nullOr lib.types.path;
      default =
        if replica.enable && cfg.configFile == "/etc/electrode/config.txt" then
          replica.groupKeyFile
        else
          null;
      defaultText = lib.literalExpression "services.electrode.groupKeyFile, if configFile is that replica's";
      description = "The group's key, if it has one. Give a string that names a file outside the Nix store.";
    };

    stateDirectory = lib.mkOption {
      type = lib.types.str;
      default = "electrode-archive";
      description = "The directory of the archive, below `/var/lib`.";
    };

    retention = lib.mkOption {
      type = lib.types.str;
      default = "24h";
      example = "7days";
      description = "How far back a restore can go.";
    };

    metrics = lib.mkOption {
      type = lib.types.nullOr lib.types.str;
      default = null;
      example = "127.0.0.1:9099";
      description = "The address and port of `/metrics`.";
    };

    metricsOpenFirewall = lib.mkOption {
      type = lib.types.bool;
      default = false;
      description = "Whether to open the port of `metrics`.";
    };

    settings = lib.mkOption {
      type = command.settingsType;
      default = { };
      description = command.settingsDescription "archive";
    };
  };

  config = lib.mkIf cfg.enable {
    assertions = [
      (secrets.assertion "services.electrode-archive.groupKeyFile" cfg.groupKeyFile)
      (secrets.assertion "services.electrode-archive.settings (--group-key-file)" (
        cfg.settings.group-key-file or null
      ))
      {
        assertion = !cfg.metricsOpenFirewall || cfg.metrics != null;
        message = "services.electrode-archive.metricsOpenFirewall: needs metrics; set that, or remove the option.";
      }
    ]
    ++ command.settingsAssertions "services.electrode-archive" flags cfg.settings;

    system.checks = command.settingsChecks "services.electrode-archive" "archive" cfg;
    networking.firewall.allowedTCPPorts = lib.optionals cfg.metricsOpenFirewall (
      command.port cfg.metrics
    );

    environment.systemPackages = [ cfg.package ];
    systemd.services.electrode-archive = import ./unit.nix {
      inherit lib;
      stateDirectory = command.literal cfg.stateDirectory;
      accelerated = false;
      unit.description = "Archive of an Electrode group";
      unit.restartTriggers = lib.optional (etc != null && etc.enable) etc.source;
      service = {
        Type = "exec";
        ExecStart = command.line (
          [
            (lib.getExe cfg.package)
            "archive"
            "/var/lib/${cfg.stateDirectory}"
          ]
          ++ command.words (flags ++ command.settingsFlags cfg.settings)
        );
        ExecReload = [ ];
        LoadCredential = lib.optional (cfg.groupKeyFile != null) (
          command.literal "group-key:${toString cfg.groupKeyFile}"
        );
        ProcSubset = "pid";
        WatchdogSec = 0;
      };
    };

    systemd.services.electrode-archive-files = files.watcher {
      unit = "electrode-archive.service";
      reload = [ ];
      # A path literal is copied into the store.
      restart = [ "${cfg.configFile}" ] ++ keyFiles;
    };
  };
}
