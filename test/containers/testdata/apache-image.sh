#!/usr/bin/env bash
# apache-image.sh DIR CLIENTS: builds the image apache-jars in DIR, for a comparison. It has Apache Kafka's jars, this machine's Java, and
# the shell of the image for tests. Unlike Apache's own image, it has no archive of Kafka's classes, which shortens the start.
set -euo pipefail
cd "$1"
java=$(realpath "$(command -v java)")
for newer in /usr/lib/jvm/temurin-25*/bin/java; do [ ! -x "$newer" ] || java=$newer; done # as in scripts/apache-kafka.sh
mkdir -p root/etc/kafka/docker
cp -rL "$2/java" root/jars
# The module waits for a line in the log, which the suites' own Kafka does not write.
rm root/jars/slf4j-*
cp "$2"/spring/{slf4j-api,logback}-*.jar root/jars
cat >root/jars/logback.xml <<'XML'
<configuration>
  <appender name="out" class="ch.qos.logback.core.ConsoleAppender"><encoder><pattern>%d %p %m%n</pattern></encoder></appender>
  <root level="INFO"><appender-ref ref="out"/></root>
</configuration>
XML
"$(dirname "$java")/jlink" --add-modules java.se,jdk.unsupported,jdk.management,jdk.security.auth --output root/java
root/java/bin/java -Xshare:dump >/dev/null # a JDK comes with this archive of its own classes
ldd root/java/bin/java root/java/lib/{server/libjvm,libjava,libnet,libnio,libzip}.so | grep -oE '\s/lib\S+' | sort -u | xargs cp -L --parents -t root

cat >root/etc/kafka/docker/run <<'SCRIPT'
#!/bin/bash
env | sed -n 's/^KAFKA_//p' | while IFS='=' read -r name value; do
  name=${name,,}
  echo "${name//_/.}=$value"
done >/tmp/server.properties
echo log.dirs=/data/kafka >>/tmp/server.properties
export LD_LIBRARY_PATH=/java/lib
/java/bin/java -cp '/jars:/jars/*' kafka.tools.StorageTool format -t "$CLUSTER_ID" -c /tmp/server.properties
exec /java/bin/java -Xms1g -Xmx1g -XX:+UseG1GC -cp '/jars:/jars/*' kafka.Kafka /tmp/server.properties
SCRIPT
chmod -R a+rX root
chmod 755 root/etc/kafka/docker/run
printf 'FROM chronik-test:8.0.0\nCOPY root /\nHEALTHCHECK NONE\n' >Dockerfile
docker build --quiet --tag apache-jars:1 .
