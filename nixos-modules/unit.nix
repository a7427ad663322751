# The hardened unit of a replica, for the module and the machine images. `unit` and `service` add what starts it.
{
  lib,
  accelerated,
  stateDirectory,
  unit,
  service,
  beforeReload ? [ ],
}:
let
  capabilities = lib.optionals accelerated [
    "CAP_BPF"
    "CAP_NET_ADMIN"
    "CAP_PERFMON"
  ];
in
{
  wantedBy = [ "multi-user.target" ];
  wants = [ "network-online.target" ];
  after = [ "network-online.target" ];
  # An address that comes late is waited for, however long.
  startLimitIntervalSec = 0;
  serviceConfig = {
    Type = "notify";
    ExecReload = beforeReload ++ [ "/bin/sh -c 'kill -HUP $MAINPID'" ];
    # Otherwise the journal would name the shell that starts it.
    SyslogIdentifier = "electrode";
    ConfigurationDirectory = "electrode";
    Restart = "always";
    # An exit by usage or configuration can't be mended by another start.
    RestartPreventExitStatus = 2;
    RestartSec = 1;
    # With several shards, the others go on if the kernel kills one.
    OOMPolicy = "continue";
    DynamicUser = true;
    StateDirectory = stateDirectory;
    StateDirectoryMode = "0700";
    AmbientCapabilities = capabilities;
    CapabilityBoundingSet = if accelerated then capabilities else [ "" ];
    LimitMEMLOCK = "infinity";
    # Each client of Redis takes a file descriptor.
    LimitNOFILE = 16384;
    LockPersonality = true;
    MemoryDenyWriteExecute = true;
    NoNewPrivileges = true;
    PrivateDevices = true;
    PrivateTmp = true;
    ProtectClock = true;
    ProtectControlGroups = true;
    ProtectHome = true;
    ProtectHostname = true;
    ProtectKernelLogs = true;
    ProtectKernelModules = true;
    ProtectKernelTunables = true;
    # No ProcSubset: it would hide /proc/meminfo, which the metric of the memory limit needs.
    ProtectProc = "invisible";
    ProtectSystem = "strict";
    RemoveIPC = true;
    RestrictAddressFamilies = [
      "AF_INET"
      "AF_INET6"
      "AF_NETLINK"
      "AF_UNIX"
    ];
    RestrictNamespaces = true;
    RestrictRealtime = true;
    RestrictSUIDSGID = true;
    SystemCallArchitectures = "native";
    # bpf is in @privileged and perf_event_open in @debug: denied with their sets, then allowed again.
    SystemCallFilter = [
      "@system-service"
      "~@privileged"
      "~@resources"
      "~@debug"
    ]
    ++ lib.optionals accelerated [
      "bpf"
      "perf_event_open"
    ];
    SystemCallErrorNumber = "EPERM";
    UMask = "0077";
    DevicePolicy = "closed";
    KeyringMode = "private";
    NotifyAccess = "main";
    # Whoever kills f+1 starved replicas in memory mode ends the group. With a log on disk the replica asks for less.
    WatchdogSec = 120;
  }
  // service;
}
// unit
