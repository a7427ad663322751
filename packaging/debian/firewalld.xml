<?xml version="1.0" encoding="utf-8"?>
<service>
  <short>Electrode</short>
  <description>Replicas and native clients: UDP, and TCP for long messages</description>
  <port protocol="udp" port="51510"/>
  <port protocol="tcp" port="51510"/>
</service>
