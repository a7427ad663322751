# The settings of an image that the scenarios on Debian need besides its unit. They read them from golden/image.json.
config:
let
  inherit (config.services) cloud-init openssh;
  word = value: if builtins.isBool value then (if value then "yes" else "no") else value;
in
{
  configFile = config.environment.variables.ELECTRODE_CONFIG;
  cloudInit = { inherit (cloud-init.settings) users disable_root; };
  sshd = [
    "AuthorizedKeysFile ${toString openssh.authorizedKeysFiles}"
  ]
  ++ map (name: "${name} ${word openssh.settings.${name}}") [
    "KbdInteractiveAuthentication"
    "PasswordAuthentication"
    "PermitRootLogin"
  ];
}
