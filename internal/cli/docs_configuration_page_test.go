package cli

import (
	"cmp"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/config"
)

// keySubject is a section of docs/reference/configuration.md.
type keySubject struct {
	title, intro string
	// keys are patterns of path.Match for group and broker keys, separated by spaces, in the order
	// of the rows. A key belongs to the longest pattern that matches it, in any subject. The topic
	// keys are those of the config.Section with the same title.
	keys string
}

var keySubjects = []keySubject{
	{"Node", "", `data node.id rack broker.rack log.level log.format shutdown.max.ms memory.limit.bytes apply.file kafka.variables`},
	{"Listeners", "See [Addresses](clients.md#advertised-addresses) and the [HTTP API](http.md).",
		`kafka advertise http http.*`},
	{"Cluster", "See [Three machines](../deploy/linux.md#three-machines).",
		`cluster.voters cluster.join cluster.listen cluster.advertise cluster.upgrade.* broker.lease.ms
		broker.heartbeat.interval.ms broker.demotion.enable auto.leader.rebalance.enable leader.imbalance.*`},
	{"Creating topics", "", `auto.create.topics.enable num.partitions default.replication.factor
		delete.topic.enable partitions.max`},
	{"Durability", "", `log.sync.interval.ms replica.lag.*`},
	{"Records", "", `producer.id.*`},
	{"Deduplication", "See [Publish from an outbox](../features/outbox.md).", ``},
	{"Retention", "", `log.retention.* log.roll.* disk.*`},
	{"Compaction", "These settings apply to topics with ´cleanup.policy=compact´.", `log.cleaner.*`},
	{"Consumer groups", `Group settings apply to a single group that uses the consumer protocol (KIP-848);
´chronik.max.behind.ms´ applies to any group or queue. The group
does not have to exist yet. Broker settings define the allowed ranges. Use any Kafka admin client:

´´´sh
kafka-configs --bootstrap-server 127.0.0.1:9092 --entity-type groups --entity-name billing \
  --alter --add-config consumer.session.timeout.ms=50000
´´´`, `chronik.max.behind.ms consumer.* group.* offset.* offsets.*`},
	{"Queues", "See [Queues](../features/queues.md). Change group settings with ´chronik group config´.",
		`share.* chronik.share.* group.share.* errors.deadletterqueue.*`},
	{"Streams groups", "These settings apply to Kafka Streams with ´group.protocol=streams´.", `streams.* group.streams.*`},
	{"Transactions", "", `transaction.max.timeout.ms transactional.* transaction.*`},
	{"TLS", "See [Security](../operate/security.md).", `tls.* ssl.client.auth ssl.enabled.protocols
		ssl.principal.* cluster.tls cluster.tls.*`},
	{"Authentication", "See [Authentication](security.md#authentication).",
		`first.user first.user.* sasl.* delegation.token.* connections.max.reauth.ms connection.failed.*`},
	{"Access control", "See [Access control](../operate/security.md#access-control).",
		`acl authorizer.* super.users allow.everyone.* audit.log`},
	{"Moving replicas", "See [Move replicas](../operate/nodes.md#move-replicas).", `rebalance.* *.replication.throttled.*
		cordoned.* broker.drain broker.drain.to broker.emptied broker.voter`},
	{"Bucket and tiered storage", "See [Tiered storage](../features/tiering.md).",
		`bucket bucket.* backup.* restore.await remote.*`},
	{"Second region", "See [Second region](../features/region.md).", `region.*`},
	{"Tables", "See [Tables](../features/tables.md).", `schema.registry.*`},
	{"Schema registry", "See [Schema registry](../features/schemas.md).", `schemas schemas.*`},
	{"Search", "See [Search](../features/search.md).", `search.*`},
	{"Limits of connections and requests", "", `max.connection* connections.* socket.* requests.* telemetry.*
		responses.* replies.* fetch.* max.incremental.* max.request.*`},
	{"Storage", "", `wal.* metadata.wal.* checkpoint.* segment.sync.*
		follower.cache.* files.open.max log.scrub.* broker.audit`},
	{"Apache Kafka's server.properties", `´chronik start --config server.properties´ reads Kafka's own configuration file, recognized by the
extension ´.properties´ or by its content. Listeners, advertised addresses, data directory, node ID,
voters, rack and keystores are mapped to chronik's settings. You can add chronik's own settings to
the same file, where they take precedence.

At startup, the node logs the settings that it ignores. If ´server.properties´ has
´unclean.leader.election.enable=true´, the node ignores that setting too. When you need an unclean
election, run ´chronik cluster elect --unclean´ yourself.

The node does not start if the file

- asks for TLS or SASL between nodes without setting ´cluster.tls´;
- uses a keystore format other than JKS, PKCS #12 or PEM;
- names the other nodes only in ´controller.quorum.bootstrap.servers´, which has no node IDs, or
  relies on ZooKeeper to find them. List the nodes with their IDs as well:
  ´cluster.voters=1@a:9093,2@b:9093,3@c:9093´.`,
		`listeners advertised.listeners listener.* inter.broker.* security.inter.* controller.* broker.id
		broker.session.timeout.ms log.dirs log.dir process.roles ssl.* *.policy.class.name
		client.quota.callback.class config.providers transaction.two.phase.commit.enable`},
}

const configurationIntro = `# Configuration

<!-- Generated by "make docs" from the tables in internal/base/config. -->

No setting is required. To change one:

´´´sh
chronik start --set num.partitions=6                      # a broker setting
chronik topic alter orders --config retention.ms=1h       # a topic setting
kafka-configs --bootstrap-server 127.0.0.1:9092 --entity-type brokers --entity-default \
  --alter --add-config log.retention.ms=3600000           # a broker setting, at run time
´´´

Durations and sizes may have [units](commands.md#durations-sizes-and-times).

## Common settings

%s
## All settings

%s

## Sources

Broker settings come from these sources, highest precedence first:

| source | example |
| --- | --- |
| dynamic configuration, for settings marked *at run time*; for one broker or for all | ´kafka-configs´, as above |
| flags of ´chronik start´ | ´--data /var/lib/chronik´ |
| ´--set KEY=VALUE´ | ´--set num.partitions=6´ |
| environment variables | ´CHRONIK_NUM_PARTITIONS=6´ |
| the [variables of Kafka's images](containers.md#variables) | ´KAFKA_NUM_PARTITIONS=6´ |
| the file in ´--config FILE´ or ´CHRONIK_CONFIG´: TOML, or [server.properties](#apache-kafkas-serverproperties) | ´num.partitions = 6´ |

In a TOML file, you can write setting names as dotted keys, such as ´num.partitions = 6´, or group
them in TOML tables. Quote a name that is a prefix of another setting's name. For example, write
´"log.sync" = "interval"´, because there is also ´log.sync.interval.ms´.

Choose topic settings when you create a topic, or later with ´chronik topic alter´ or any Kafka
client. To change a default for all topics, set the broker setting that the tables below name in
their *default from* column.

Settings marked † exist only in chronik. chronik also recognizes every Apache Kafka 4.3 setting,
with the same type and range. A Kafka setting either works as it does in Kafka, or is accepted and
[ignored](#keys-without-effect). However, chronik rejects some values, as the next section
describes.

A default that conflicts with a value that you set gives way. For example, ´wal.max.bytes´ grows with
´wal.file.bytes´. The default listeners, and those on ´localhost´, accept both 127.0.0.1 and ::1.

## Rejected settings

- If a setting is unknown or has an invalid value, the node refuses to start, and the error says
  where you set it. That includes a misspelled environment variable, such as
  ´CHRONIK_NUMPARTITIONS´. A ´CHRONIK_´ variable that resembles no setting causes only a warning.
- A value that requests an unsupported feature is rejected with the reason. For example, you cannot
  set ´unclean.leader.election.enable=true´ on a topic.
- Where logins or ACLs are on, ´principal.builder.class´ and ´sasl.oauthbearer.jwt.validator.class´
  accept only Kafka's own classes: there are no plug-ins, so your rules would apply to other people than
  you meant. A value that the cluster has already stored has no effect, and stops no node.
- If a client changes several settings at once and one is rejected, the error names that setting,
  and nothing changes, except for [MirrorMaker](compatibility.md#not-covered-by-the-comparison).
`

const withoutEffectIntro = `
## Keys without effect

These Kafka settings are accepted, stored and returned by DescribeConfigs, but have no effect. A node
logs its ignored settings at startup, and ´chronik topic describe´ marks the ignored settings of a topic.
`

func configurationPage(t *testing.T) string {
	brokerKeys := slices.DeleteFunc(slices.Clone(config.BrokerKeys()), isOnlyDefault)
	brokerKeys = slices.DeleteFunc(brokerKeys, func(k config.Key) bool { return groupRole(&k).setting != "" })
	used := map[string]bool{}
	topic, group, broker := topicKeysByTitle(t), byPattern(t, config.GroupKeys(), used), byPattern(t, brokerKeys, used)

	var b strings.Builder
	var contents []string
	for _, s := range keySubjects {
		anchor := strings.NewReplacer(" ", "-", "'", "", ".", "").Replace(strings.ToLower(s.title))
		contents = append(contents, fmt.Sprintf("- [%s](#%s)", s.title, anchor))
	}
	fmt.Fprintf(&b, markdown(configurationIntro), commonKeysTable(t), strings.Join(contents, "\n"))
	for _, s := range keySubjects {
		b.WriteString("\n## " + s.title + "\n")
		if s.intro != "" {
			b.WriteString("\n" + markdown(s.intro) + "\n")
		}
		patterns := strings.Fields(s.keys)
		for _, pattern := range patterns {
			if !used[pattern] {
				t.Errorf("keySubjects: no key belongs to %s", pattern)
			}
		}
		writeKeyTable(&b, "topic setting", []string{s.title}, topic)
		writeKeyTable(&b, "group setting", patterns, group)
		writeKeyTable(&b, "broker setting", patterns, broker)
	}
	b.WriteString(markdown(withoutEffectIntro))
	writeHeader(&b, "reason", "settings")
	for _, g := range withoutEffect() {
		writeRow(&b, g.why, "`"+strings.Join(g.names, "` `")+"`")
	}
	return b.String()
}

// actingDefaults say what happens while a key is not set, where its default value does not.
var actingDefaults = map[string]string{
	"min.insync.replicas":        "`2` with three or more nodes, else `1`",
	"default.replication.factor": "`3` with three or more nodes, else `1`",
	"shutdown.max.ms":            "`10000`, after a wait of up to 30 s for replicas",
}

// commonKeys are the keys that the page lists first, with the guide that shows them.
var commonKeys = []struct{ task, guide, keys string }{
	{"run a node", "deploy/linux.md", "data kafka advertise http"},
	{"form a cluster", "deploy/linux.md#three-machines", "node.id cluster.voters cluster.join broker.rack"},
	{"secure it", "operate/security.md", "tls.cert tls.key cluster.tls acl first.user"},
	{"create topics", "operate/apply.md", "num.partitions auto.create.topics.enable apply.file"},
	{"control retention and durability", "start/concepts.md", "retention.ms retention.bytes cleanup.policy min.insync.replicas max.message.bytes"},
	{"use tiered storage", "features/tiering.md", "bucket remote.storage.enable local.retention.bytes"},
	{"serve schemas", "features/schemas.md", "schemas"},
}

func commonKeysTable(t *testing.T) string {
	var b strings.Builder
	writeHeader(&b, "to", "set")
	all := slices.Concat(config.BrokerKeys(), config.TopicKeys())
	for _, row := range commonKeys {
		names := strings.Fields(row.keys)
		for _, name := range names {
			if !slices.ContainsFunc(all, func(k config.Key) bool { return k.Name == name }) {
				t.Errorf("commonKeys: there is no key %s", name)
			}
		}
		writeRow(&b, fmt.Sprintf("[%s](../%s)", row.task, row.guide), "`"+strings.Join(names, "`, `")+"`")
	}
	return strings.TrimPrefix(b.String(), "\n")
}

// isOnlyDefault reports whether a broker key sets the default of a topic key, in the same unit.
// Such a key has no row of its own: the row of the topic key names it.
func isOnlyDefault(k config.Key) bool {
	return k.Topic != "" && k.Doc == "The default for the topic setting "+k.Topic+"."
}

// roleInGroups is what a broker key is to a group setting: its default, minimum or maximum.
type roleInGroups struct{ setting, role string }

var boundsGroupKey = regexp.MustCompile(`^The (minimum|maximum) of a group's ([\w.]*\w)`)

// groupRole returns the role of a broker key, if it has one. Such a key has no row of its own: the
// row of the group setting names it, with its default and its range.
func groupRole(k *config.Key) roleInGroups {
	bound := boundsGroupKey.FindStringSubmatch(k.Doc)
	for _, g := range config.GroupKeys() {
		switch {
		case g.NoEffect != "" || k.NoEffect != "":
		case bound != nil && bound[2] == g.Name:
			return roleInGroups{g.Name, bound[1]}
		case strings.HasSuffix(k.Name, g.Name) && strings.HasPrefix(k.Doc, g.Doc):
			return roleInGroups{g.Name, "default"}
		}
	}
	return roleInGroups{}
}

// brokerKeysOfGroup returns the broker keys that set the default and the bounds of a group setting.
func brokerKeysOfGroup(setting *config.Key) string {
	var lines []string
	for _, k := range config.BrokerKeys() {
		if r := groupRole(&k); r.setting == setting.Name {
			lines = append(lines, fmt.Sprintf("%s: %s = `%s` (%s)", r.role, brokerKeyName(&k), k.Default, k.Valid))
		}
	}
	return cmp.Or(strings.Join(lines, "<br>"), defaultsOf(setting))
}

// topicKeysByTitle groups the topic keys that have an effect by their section. The test fails for a
// key in a section that the page lacks.
func topicKeysByTitle(t *testing.T) map[string][]config.Key {
	groups := map[string][]config.Key{}
	for _, section := range config.TopicSections {
		known := slices.ContainsFunc(keySubjects, func(s keySubject) bool { return s.title == section.Title })
		for _, k := range section.Keys {
			if known != (k.NoEffect == "") {
				t.Errorf("the topic key %s is in the section %q: move it, or add the section to keySubjects", k.Name, section.Title)
			}
			groups[section.Title] = append(groups[section.Title], k)
		}
	}
	return groups
}

// byPattern groups the keys that have an effect by their pattern in keySubjects, and adds these
// patterns to used. The test fails for a key without a subject.
func byPattern(t *testing.T, keys []config.Key, used map[string]bool) map[string][]config.Key {
	groups := map[string][]config.Key{}
	for _, k := range keys {
		if k.NoEffect != "" {
			continue
		}
		longest := ""
		for _, s := range keySubjects {
			for pattern := range strings.FieldsSeq(s.keys) {
				if ok, _ := path.Match(pattern, k.Name); ok && len(pattern) > len(longest) {
					longest = pattern
				}
			}
		}
		if longest == "" {
			t.Errorf("the key %s has no subject: add it to keySubjects", k.Name)
		}
		groups[longest], used[longest] = append(groups[longest], k), true
	}
	return groups
}

// writeKeyTable writes the keys of the patterns, if there are any.
func writeKeyTable(b *strings.Builder, kind string, patterns []string, groups map[string][]config.Key) {
	var keys []config.Key
	for _, pattern := range patterns {
		keys = append(keys, groups[pattern]...)
	}
	if len(keys) == 0 {
		return
	}
	columns := []string{kind, "type", "default", "description"}
	switch kind {
	case "topic setting":
		columns = append(columns, "default from")
	case "group setting":
		columns = append(columns, "broker settings, with their defaults and ranges")
	}
	writeHeader(b, columns...)
	for _, k := range keys {
		values, def := k.Type.String(), ""
		if k.Valid != "" {
			values += ": " + k.Valid
		}
		if k.Default != "" {
			def = "`" + k.Default + "`"
		}
		def = cmp.Or(actingDefaults[k.Name], def)
		switch kind {
		case "topic setting":
			writeRow(b, keyName(&k), values, def, k.Doc, defaultsOf(&k))
		case "group setting":
			writeRow(b, keyName(&k), values, def, k.Doc, brokerKeysOfGroup(&k))
		default:
			writeRow(b, brokerKeyName(&k), values, def, k.Doc)
		}
	}
}

func keyName(k *config.Key) string {
	if k.Own {
		return "`" + k.Name + "` †"
	}
	return "`" + k.Name + "`"
}

// brokerKeyName returns the name of a broker key with the other ways to set it.
func brokerKeyName(k *config.Key) string {
	name := keyName(k)
	if k.Flag != "" {
		name += " (`--" + k.Flag + "`)"
	}
	if k.Dynamic {
		name += " (*at run time*)"
	}
	return name
}

// defaultsOf returns the broker keys that set the default of a topic key or a group key.
func defaultsOf(k *config.Key) string {
	var names []string
	for _, other := range config.BrokerKeys() {
		if other.Topic == k.Name || slices.Contains(k.Before, other.Name) {
			names = append(names, brokerKeyName(&other))
		}
	}
	return strings.Join(names, ", ")
}
