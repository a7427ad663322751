# A load on an Electrode group, for machines that measure: `systemctl start electrode-bench` runs it once, and its report
# goes to the journal.
self:
{
  config,
  lib,
  pkgs,
  ...
}:
let
  cfg = config.services.electrode-bench;
  secrets = import ./secrets.nix { inherit config lib; };
  command = import ./command.nix { inherit lib pkgs; };
  # null leaves a flag to the command's own default.
  given = name: option: command.flag "--${name}" option cfg.${option};
  flags =
    given "config" "configFile"
    ++ given "clients" "clients"
    ++ given "rate" "rate"
    ++ given "seconds" "seconds"
    ++ given "requests" "requests"
    ++ given "warmup" "warmup"
    ++ given "timeout" "deadline"
    ++ given "op" "operation"
    ++ given "value-size" "valueSize"
    ++ given "keys" "keys"
    ++ given "distribution" "distribution"
    ++ given "read-share" "readShare"
    ++ given "preload" "preload"
    ++ command.flag "--plot" "plot" (if cfg.plot then "/var/lib/electrode-bench/plot.svg" else null)
    ++ given "json" "json";
in
{
  options.services.electrode-bench = {
    enable = lib.mkEnableOption "a client that puts an Electrode group under load";

    package = lib.mkOption {
      type = lib.types.package;
      default = self.packages.${pkgs.stdenv.hostPlatform.system}.electrode;
      defaultText = lib.literalExpression "electrode.packages.\${system}.electrode";
      description = "The package that provides the `electrode` command.";
    };

    configFile = lib.mkOption {
      type = lib.types.path;
      default = "/etc/electrode/config.txt";
      description = "The group's configuration.";
    };

    clientKeyFile = lib.mkOption {
      type = lib.types.nullOr lib.types.path;
      default = null;
      description = "This client's name and key, where the group wants one (docs/operating/security.md). It is passed as the systemd credential `client-key`. Give a string that names a file outside the Nix store.";
    };

    clients = lib.mkOption {
      type = lib.types.ints.between 1 4096;
      default = if cfg.rate == null then 8 else 64;
      defaultText = lib.literalExpression "if rate == null then 8 else 64";
      description = "How many clients ask at once.";
    };

    rate = lib.mkOption {
      type = lib.types.nullOr lib.types.ints.positive;
      default = null;
      example = 10000;
      description = "How many requests are sent each second, however slow the answers are; null: each client asks again when it is answered.";
    };

    seconds = lib.mkOption {
      type = lib.types.nullOr lib.types.ints.positive;
      default = if cfg.requests == null then 30 else null;
      defaultText = lib.literalExpression "if requests == null then 30 else null";
      description = "For how long.";
    };

    requests = lib.mkOption {
      type = lib.types.nullOr lib.types.ints.positive;
      default = null;
      example = 1000000;
      description = "After how many requests of all clients together it ends; null: only the time ends it.";
    };

    warmup = lib.mkOption {
      type = lib.types.ints.unsigned;
      default = 0;
      description = "How many seconds it runs before it measures.";
    };

    deadline = lib.mkOption {
      type = lib.types.ints.positive;
      default = 5;
      description = "After how many seconds a request without an answer counts as an error.";
    };

    operation = lib.mkOption {
      type = lib.types.enum [
        "auto"
        "echo"
        "put"
        "retwis"
      ];
      default = "auto";
      description = "`echo` for the application `null`, `put` for `kv`: puts and gets. `retwis` for `kv`: transactions. `auto`: what the group runs.";
    };

    valueSize = lib.mkOption {
      type = lib.types.ints.unsigned;
      default = 64;
      description = "Bytes of payload in each request.";
    };

    keys = lib.mkOption {
      type = lib.types.nullOr lib.types.ints.positive;
      default = null;
      example = 100000;
      description = "How many keys the clients share; null: each has a key of its own.";
    };

    distribution = lib.mkOption {
      type = lib.types.nullOr (
        lib.types.enum [
          "uniform"
          "zipf"
        ]
      );
      default = null;
      description = "How often each of the `keys` is used: as often as the others, or few of them for most requests (`zipf`). null: `uniform`.";
    };

    readShare = lib.mkOption {
      type = lib.types.nullOr (lib.types.numbers.between 0 1);
      default = null;
      example = 0.95;
      description = "The share of gets, the others are puts; null: puts and gets in turn.";
    };

    preload = lib.mkOption {
      type = lib.types.bool;
      default = false;
      description = "Whether each of the `keys` is written once before it measures.";
    };

    plot = lib.mkOption {
      type = lib.types.bool;
      default = false;
      description = "Whether latencies and throughput are drawn into `/var/lib/electrode-bench/plot.svg`.";
    };

    json = lib.mkOption {
      type = lib.types.bool;
      default = false;
      description = "Whether the report is JSON.";
    };

    settings = lib.mkOption {
      type = command.settingsType;
      default = { };
      description = command.settingsDescription "bench";
    };
  };

  config = lib.mkIf cfg.enable {
    assertions = [
      {
        assertion =
          cfg.keys != null || cfg.operation == "retwis" || (cfg.distribution == null && !cfg.preload);
        message = "services.electrode-bench.keys: distribution and preload are about shared keys; say how many there are.";
      }
      (secrets.assertion "services.electrode-bench.clientKeyFile" cfg.clientKeyFile)
      (secrets.assertion "services.electrode-bench.settings (--client-key-file)" (
        cfg.settings.client-key-file or null
      ))
    ]
    ++ command.settingsAssertions "services.electrode-bench" (
      flags ++ given "client-key-file" "clientKeyFile"
    ) cfg.settings;

    system.checks = command.settingsChecks "services.electrode-bench" "bench" cfg;

    environment.systemPackages = [ cfg.package ];
    systemd.services.electrode-bench = {
      description = "Load on an Electrode group";
      wants = [ "network-online.target" ];
      after = [ "network-online.target" ];
      serviceConfig = {
        Type = "oneshot";
        ExecStart =
          command.line (
            [
              (lib.getExe cfg.package)
              "bench"
            ]
            ++ command.words (flags ++ command.settingsFlags cfg.settings)
          )
          # systemd puts the credentials' directory in place of %d.
          + (if cfg.clientKeyFile == null then "" else " --client-key-file %d/client-key");
        LoadCredential = lib.optional (cfg.clientKeyFile != null) (
          command.literal "client-key:${toString cfg.clientKeyFile}"
        );
        StateDirectory = lib.optional cfg.plot "electrode-bench";
        DynamicUser = true;
        NoNewPrivileges = true;
        PrivateDevices = true;
        ProtectHome = true;
        ProtectSystem = "strict";
        RestrictAddressFamilies = [
          "AF_INET"
          "AF_INET6"
        ];
      };
    };
  };
}
