# The group of a VM scenario, for both drivers: NixOS's gives these settings to the module, and the plain runner starts
# the unit that the module makes of them (golden/vm-replica.service). Addresses follow the order of the machines' names.
machines:
let
  numbered = builtins.genList (place: {
    name = builtins.elemAt machines place;
    address = "192.168.1.${toString (place + 1)}";
  }) (builtins.length machines);
  members = builtins.filter (machine: builtins.match "replica.*" machine.name != null) numbered;
  replicas = map (member: {
    inherit (member) address;
    port = 7700;
  }) members;
in
{
  inherit replicas;
  # The value of services.electrode, by the name of each machine that runs a replica.
  settings = builtins.listToAttrs (
    builtins.genList (index: {
      inherit (builtins.elemAt members index) name;
      value = {
        enable = true;
        inherit index replicas;
        interface = "eth1";
        # These machines get no secrets. The scenarios that follow the manual have a closed group.
        insecure = true;
        # The machines share their host's CPUs with each other and with builds.
        timeoutFactor = 10;
      };
    }) (builtins.length members)
  );
}
