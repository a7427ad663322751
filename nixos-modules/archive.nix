# `electrode archive` as a systemd service, on any machine that reaches the group (docs/operating/archive.md).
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
      default = null;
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
      example = "127.0.0.1:9101";
      description = "The address and port of `/metrics`.";
    };
  };

  config = lib.mkIf cfg.enable {
    assertions = [ (secrets.assertion "services.electrode-archive.groupKeyFile" cfg.groupKeyFile) ];

    environment.systemPackages = [ cfg.package ];
    systemd.services.electrode-archive = import ./unit.nix {
      inherit lib;
      inherit (cfg) stateDirectory;
      accelerated = false;
      durability = "memory";
      unit.description = "Archive of an Electrode group";
      service = {
        Type = "exec";
        ExecStart = lib.escapeShellArgs (
          [
            (lib.getExe cfg.package)
            "archive"
            "/var/lib/${cfg.stateDirectory}"
            "--config"
            cfg.configFile
            "--retention"
            cfg.retention
          ]
          ++ lib.optionals (cfg.metrics != null) [
            "--http"
            cfg.metrics
          ]
        );
        ExecReload = [ ];
        LoadCredential = lib.optional (cfg.groupKeyFile != null) "group-key:${toString cfg.groupKeyFile}";
        WatchdogSec = 0;
      };
    };
  };
}
