package cli

import (
	"bytes"
	"flag"
	"fmt"
	"os"
	"strings"
	"testing"

	"chronik/internal/base/config"
	"chronik/internal/node/kafkaapi"
)

var update = flag.Bool("update", false, "write the generated pages of docs/")

// TestGeneratedDocs fails if a generated page in docs/ is out of date.
func TestGeneratedDocs(t *testing.T) {
	for file, want := range map[string]string{
		"../../docs/reference/configuration.md": configurationPage(),
		"../../docs/reference/kafka-api.md":     apiPage(),
	} {
		if *update {
			if err := os.WriteFile(file, []byte(want), 0o644); err != nil {
				t.Fatal(err)
			}
			continue
		}
		have, err := os.ReadFile(file)
		if err != nil || !bytes.Equal(have, []byte(want)) {
			t.Errorf("%s is out of date (%v): run go test ./internal/cli -run GeneratedDocs -update", file, err)
		}
	}
}

func configurationPage() string {
	var b strings.Builder
	b.WriteString(`# Configuration

<!-- Generated from the tables in internal/base/config: go test ./internal/cli -run GeneratedDocs -update -->

No setting is required. Sources, strongest first: flags of ` + "`chronik start`; `--set KEY=VALUE`" + `; the environment
(` + "`num.partitions` is `CHRONIK_NUM_PARTITIONS`" + `); a file (` + "`--config FILE` or `CHRONIK_CONFIG`" + `); defaults. An unknown key or an invalid
value stops the start with an error that names its place. An unrelated ` + "`CHRONIK_…`" + ` variable only causes a warning.

In TOML, write a key as it is (` + "`num.partitions = 6`" + `) or with tables. A key that is also the prefix of other keys needs quotes:
` + "`\"log.sync\" = \"interval\"`" + `.

Clients can change keys marked *at run time* on a running node, for one broker or for all. These values override those given at
start: ` + "`kafka-configs --bootstrap-server ... --entity-type brokers --entity-default --alter --add-config log.retention.ms=3600000`" + `.

Keys marked † are chronik's own; the others have the same meaning as in Kafka. All keys of Apache Kafka 4.3 are accepted, with their
types and ranges. Keys without effect are [listed below](#keys-without-effect) with the reason; a node logs those that it was given at
start, and ` + "`chronik topic describe`" + ` marks those of a topic. A value that requests an unsupported feature, such as
` + "`unclean.leader.election.enable=true`" + `, is rejected with the reason.

If a client changes several keys at once and one is rejected, the others are set, and the error names the rejected one. Nothing is
changed if the rejected key, or the key of which it is a misspelling, controls which records are kept (such as ` + "`cleanup.policy`" + ` or
` + "`retention.ms`" + `).

## Apache Kafka's server.properties

` + "`chronik start --config server.properties`" + ` reads Kafka's own configuration file, recognized by the extension ` + "`.properties`" + ` or by its
content. Listeners, advertised addresses, data directory, node ID, voters, rack and a PEM key store are mapped to chronik's keys, which
can also be in the file and override Kafka's. The node logs settings without effect once at start, among them ` + "`unclean.leader.election.enable=true`" + `: request such
an election with ` + "`chronik cluster elect --unclean`" + `. It does not start if the file requests
Kerberos, encryption between nodes or key stores other than PEM files, or does not define the nodes of the cluster:
` + "`controller.quorum.bootstrap.servers`" + ` with other nodes lacks their IDs, so set ` + "`cluster.voters=1@a:9093,2@b:9093,3@c:9093`" + ` as well.

## Broker keys

`)
	writeTable(&b, config.BrokerKeys(), true)
	b.WriteString("\n## Topic keys\n\nSet them when you create a topic, or later with `chronik topic alter` or any Kafka client. The broker key in the last column sets\nthe default.\n\n")
	writeTable(&b, config.TopicKeys(), false)
	b.WriteString("\n## Group keys\n\nKeys of one consumer group that uses the consumer protocol (KIP-848). The group need not exist yet. Set them with any Kafka client:\n" +
		"`kafka-configs --bootstrap-server ... --entity-type groups --entity-name NAME --alter --add-config consumer.session.timeout.ms=50000`.\n" +
		"The broker key in the last column sets the default; other broker keys limit the values.\n\n")
	writeTable(&b, config.GroupKeys(), false)
	b.WriteString("\n## Keys without effect\n\nKeys of Apache Kafka that are accepted, stored and described, but have no effect.\n\n| reason | keys |\n| --- | --- |\n")
	for _, g := range withoutEffect() {
		fmt.Fprintf(&b, "| %s | `%s` |\n", g.why, strings.Join(g.names, "` `"))
	}
	return b.String()
}

func writeTable(b *strings.Builder, keys []config.Key, broker bool) {
	last := "broker key"
	if broker {
		last = "flag, changes"
	}
	fmt.Fprintf(b, "| key | type | default | description | %s |\n| --- | --- | --- | --- | --- |\n", last)
	for _, k := range keys {
		if k.NoEffect != "" {
			continue
		}
		name := "`" + k.Name + "`"
		if k.Own {
			name += " †"
		}
		kind := k.Type.String()
		if k.Valid != "" {
			kind += ": " + strings.ReplaceAll(k.Valid, "|", "\\|")
		}
		def := ""
		if k.Default != "" {
			def = "`" + k.Default + "`"
		}
		var notes []string
		if k.Flag != "" {
			notes = append(notes, "`--"+k.Flag+"`")
		}
		if k.Dynamic && broker {
			notes = append(notes, "at run time")
		}
		for _, name := range k.Before {
			if !broker {
				notes = append(notes, "`"+name+"`")
			}
		}
		if !broker {
			for _, other := range config.BrokerKeys() {
				if other.Topic == k.Name {
					notes = append(notes, "`"+other.Name+"`")
				}
			}
		}
		fmt.Fprintf(b, "| %s | %s | %s | %s | %s |\n", name, kind, def, k.Doc, strings.Join(notes, ", "))
	}
}

func apiPage() string {
	var b strings.Builder
	b.WriteString(`# Kafka API

<!-- Generated from the table in internal/node/kafkaapi/table.go: go test ./internal/cli -run GeneratedDocs -update -->

The API keys and versions that a node advertises and supports completely, as Apache Kafka 4 does. For known differences, see
[compatibility.md](compatibility.md). Produce is advertised from version 0, because old versions of librdkafka otherwise drop compression
(KAFKA-18659). Versions 0 to 2 return UNSUPPORTED_VERSION, as in Kafka.

The last column lists the rights that an API may ask for if there is [access control](../operate/security.md#access-control). Rights on the cluster are often
alternatives to those on single topics or groups.

| key | API | versions | rights |
| --- | --- | --- | --- |
`)
	for _, k := range kafkaapi.Table() {
		fmt.Fprintf(&b, "| %d | %s | %d-%d | %s |\n", k.Key, k.Name(), k.MinVersion, k.MaxVersion, rightsOf(&k))
	}
	return b.String()
}

// rightsOf returns the rights that an API asks for, by type of resource: "READ group, topic; DESCRIBE topic".
func rightsOf(k *kafkaapi.Key) string {
	var parts []string
	for _, a := range k.Asks() {
		resource := strings.ToLower(strings.ReplaceAll(a.Resource.String(), "_", " "))
		if n := len(parts); n > 0 && strings.HasPrefix(parts[n-1], a.Operation.String()+" ") {
			parts[n-1] += ", " + resource
		} else {
			parts = append(parts, a.Operation.String()+" "+resource)
		}
	}
	return strings.Join(parts, "; ")
}
