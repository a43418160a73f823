package matrix

import (
	"cmp"
	"fmt"
	"math"
	"regexp"
	"strconv"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
)

// owner is what has settings, with the three ways to change them.
type owner struct {
	name     string
	scope    scope
	kind     kmsg.ConfigResourceType
	resource string
	path     string
	command  string
}

var (
	topicOwner   = &owner{"topic", ofTopic, admin.Topic, "{topic}", "/v1/topics/{topic}", "topic alter {topic}"}
	groupOwner   = &owner{"group", ofGroup, admin.Group, "{group}", "/v1/group-configs/{group}", "group config {group}"}
	clusterOwner = &owner{"cluster", ofCluster, admin.Broker, "", "/v1/cluster/config", "cluster config"}
	nodeOwner    = &owner{"node", ofCluster, admin.Broker, "2", "/v1/nodes/2/config", "cluster config 2"}
)

// setting is a key that clients can change while nodes run.
type setting struct {
	owner *owner
	key   config.Key
}

func (s setting) String() string { return s.owner.name + " setting " + s.key.Name }

var settings = sync.OnceValue(func() (all []setting) {
	for _, key := range config.TopicKeys() {
		all = append(all, setting{topicOwner, key})
	}
	for _, key := range config.GroupKeys() {
		all = append(all, setting{groupOwner, key})
	}
	for _, key := range config.BrokerKeys() {
		if key.Member {
			all = append(all, setting{nodeOwner, key})
		} else if key.Dynamic {
			all = append(all, setting{clusterOwner, key})
		}
	}
	return all
})

// row takes the setting to each of its values, and back to the one that it had.
func (s setting) row() *operation {
	o := &operation{name: s.String(), scope: s.owner.scope}
	for _, value := range s.values() {
		o.steps = append(o.steps, s.changeTo(&value))
	}
	o.back = func(w *world) step {
		first := w.subjects[0]
		if value, ok := w.ownSettings(s.owner.kind, first.expand(s.owner.resource))[s.key.Name]; ok {
			return s.changeTo(new(strings.ReplaceAll(value, first.name, "{name}")))
		}
		return s.changeTo(nil)
	}
	return o
}

// changeTo sets the key, or removes it if value is nil.
func (s setting) changeTo(value *string) step {
	o, key := s.owner, s.key.Name
	fact := fmt.Sprintf("setting %s %s: ", o.resource, key)
	change := step{probes: true, kafka: changeSetting(o, key, value)}
	if value == nil {
		change.http = fmt.Sprintf(`PATCH %s {"config": {%q: null}}`, o.path, key)
		change.command = fmt.Sprintf("%s --delete-config %s", o.command, key)
		change.removes = fact
		return change
	}
	change.http = fmt.Sprintf(`PATCH %s {"config": {%q: %q}}`, o.path, key, *value)
	change.command = fmt.Sprintf("%s --config %s=%s", o.command, key, strings.ReplaceAll(*value, " ", space))
	change.adds = fact + *value
	return change
}

// ownSettings returns the keys that are set on a resource.
func (w *world) ownSettings(kind kmsg.ConfigResourceType, name string) map[string]string {
	if kind != admin.Topic {
		return w.image().Config(metadata.Resource{Type: metadata.ResourceType(kind), Name: name})
	}
	if topic := w.image().Topic(name); topic != nil {
		return topic.Config
	}
	return nil
}

var (
	bounds = regexp.MustCompile(`^(?:at least (-?\d+)|(-?\d+) to (\d+)|)$`)
	words  = regexp.MustCompile(`^\w+(, \w+)*$`)
	limits = map[config.Type]int64{config.Short: math.MaxInt16, config.Int: math.MaxInt32, config.Long: math.MaxInt64}
)

// values returns the values to try: both ends of a range, or all of a few. It returns nil if the
// key's description does not tell them.
func (s setting) values() []string {
	if values, ok := settingValues[s.key.Name]; ok {
		return values
	}
	if values, ok := settingValues[s.key.Topic]; ok {
		return values
	}
	highest, isInteger := limits[s.key.Type]
	switch m := bounds.FindStringSubmatch(s.key.Valid); {
	case s.key.Type == config.Boolean:
		return []string{"false", "true"}
	case s.key.Type == config.Double && m != nil:
		return []string{cmp.Or(m[1], m[2], "0"), cmp.Or(m[3], "1e300")}
	case isInteger && m != nil:
		lowest := cmp.Or(m[1], m[2], "-1")
		if strings.HasPrefix(lowest, "-") && m[3] == "" { // stands for no limit, or for another key
			lowest = "1"
		}
		return []string{lowest, cmp.Or(m[3], strconv.FormatInt(highest, 10))}
	case !isInteger && words.MatchString(s.key.Valid):
		return strings.Split(s.key.Valid, ", ")
	case s.key.NoEffect != "" && s.key.Valid == "":
		return []string{cmp.Or(s.key.Default, "any")}
	}
	return nil
}

// settingValues has the values of the keys whose description does not tell them, or whose extremes
// would shut the test out. A broker key shares the row of the topic key whose default it is.
var settingValues = map[string][]string{
	"cleanup.policy":                           {"compact", "compact,delete", "delete"},
	"max.message.bytes":                        {"0", "1024", "2147483647"},
	"compression.gzip.level":                   {"1", "9"},
	"chronik.dedup.header":                     {"id"},
	"chronik.dedup.records":                    {"1", "100000"},
	"chronik.table.message":                    {"Order"},
	"chronik.table.schema":                     {"item string"},
	"confluent.schema.validation.context.name": {".staging"},
	"follower.replication.throttled.replicas":  {"0:1", "*"},
	"leader.replication.throttled.replicas":    {"0:1", "*"},
	"message.format.version":                   {"2.8", "4.0"},

	// The limits of these are broker settings.
	"consumer.heartbeat.interval.ms": {"5000", "15000"},
	"consumer.session.timeout.ms":    {"45000", "60000"},
	"share.heartbeat.interval.ms":    {"5000", "15000"},
	"share.session.timeout.ms":       {"45000", "60000"},
	"streams.assignor.name":          {"sticky"},
	"streams.heartbeat.interval.ms":  {"5000", "15000"},
	"streams.session.timeout.ms":     {"45000", "60000"},
	"share.record.lock.duration.ms":  {"15000", "60000"},

	"share.auto.offset.reset":           {"earliest", "by_duration:PT1H", "latest"},
	"chronik.share.not.before.header":   {"due"},
	"errors.deadletterqueue.topic.name": {"dlq.{name}", "dlq.missing"},

	// A client must still be able to connect, to take the setting back.
	"max.connections":                  {"100", "2147483647"},
	"max.connections.per.ip":           {"100", "2147483647"},
	"max.connections.per.ip.overrides": {"127.0.0.1:100"},
	"max.connection.creation.rate":     {"20", "2147483647"},

	"disk.free.min.bytes": {"0", "1073741824"}, // more would fill the disks

	"super.users": {"User:admin", "User:admin;User:alice"},
	"errors.deadletterqueue.topic.name.prefix": {"d", "letters."},
	"log.cleaner.io.buffer.load.factor":        {"0.01", "0.99"},
	"rebalance.bytes.per.second":               {"1024", "9223372036854775807"},
	"advertised.listeners":                     {"PLAINTEXT://{address}"},
	"principal.builder.class":                  {"org.apache.kafka.common.security.authenticator.DefaultKafkaPrincipalBuilder"},
	"cordoned.log.dirs":                        {"*"},
	"region.publish.interval.ms":               {"1000", "9223372036854775807"},
	"bucket.directory":                         {otherCluster},
	"region.follows":                           {otherCluster},
	"region.accept.loss":                       {"*"},
}

// otherCluster is the ID of a cluster that does not exist.
const otherCluster = "mdvjMtjSNFR77lPfMIsvjw"
