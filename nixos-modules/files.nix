# The parts of units that run files.sh.
{ lib, pkgs }:
let
  command = import ./command.nix { inherit lib pkgs; };
in
rec {
  script = [
    pkgs.runtimeShell
    (pkgs.writeText "electrode-files" (builtins.readFile ./files.sh))
  ];

  # A service that starts and stops with `unit`, and reloads or restarts it when one of these files changes.
  watcher =
    {
      unit,
      reload,
      restart ? [ ],
      report ? [ ],
    }:
    {
      description = "Watcher of the files of ${unit}";
      wantedBy = [ unit ];
      partOf = [ unit ];
      # It reads the files first, so it misses no change.
      before = [ unit ];
      startLimitIntervalSec = 0;
      serviceConfig = {
        Type = "forking";
        ExecStart = command.line (
          script
          ++ [
            "watch"
            unit
            5
          ]
          ++ map (file: "reload:${toString file}") reload
          ++ map (file: "restart:${toString file}") restart
          ++ map (file: "report:${toString file}") report
        );
        SyslogIdentifier = "electrode-files";
        Restart = "always";
        RestartSec = 1;
        CapabilityBoundingSet = "CAP_DAC_READ_SEARCH";
        NoNewPrivileges = true;
        PrivateDevices = true;
        ProtectHome = "read-only";
        ProtectSystem = "strict";
        RestrictAddressFamilies = "AF_UNIX";
      };
    };
}
