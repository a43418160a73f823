package state

import (
	"fmt"
	"strconv"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cli/subject"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas"
)

// State is the content of a file, or of a cluster. A section that the file lacks is nil.
type State struct {
	Cluster *Resource
	Topics  map[string]Topic
	Groups  map[string]Resource
	ACLs    map[acl.Rule]Place
	Quotas  map[metadata.QuotaEntity]Quota
	Schemas map[string]Subject // also contexts; "" is the default context
}

// Place is a position in a file. It is zero for values that were read from a cluster.
type Place struct {
	File  string
	Line  int
	Field string // such as topics.orders.partitions
}

// Errorf returns an error that begins with the place.
func (p Place) Errorf(format string, args ...any) error {
	where := ""
	if p.File != "" {
		where = fmt.Sprintf("%s:%d: ", p.File, p.Line)
	}
	if p.Field != "" {
		where += p.Field + ": "
	}
	return fmt.Errorf("%s%w", where, fmt.Errorf(format, args...))
}

// Resource is something with a configuration.
type Resource struct {
	Place
	Config map[string]string
}

// Topic is a topic. A number is 0 if the file does not give it.
type Topic struct {
	Resource
	Partitions, Replicas int
}

// Quota has the quotas of a user, client ID or IP address.
type Quota struct {
	Place
	Limits map[string]float64
}

// Subject is a subject or a context of the schema registry.
type Subject struct {
	Place
	Settings map[string]any // as in the response to GET /config
	Mode     schemas.Mode
	Versions []Version // oldest first
}

// Version is a schema. Its number and ID are 0 if the registry is to choose them.
type Version struct {
	Place
	subject.Version
}

// LevelSetting is the name of the compatibility level in [Subject.Settings].
const LevelSetting = "compatibilityLevel"

// IsInternal reports whether a topic belongs to the nodes or to a schema registry.
func IsInternal(topic string) bool {
	return kafka.IsInternalTopic(topic) || topic == metadata.SchemasTopic || topic == kafka.ClusterMetadataTopic
}

// Excluded returns why a file cannot have a key of the cluster; "" if it can.
func Excluded(key, value string) string {
	switch k := config.BrokerKey(key); {
	case config.IsSecret(key, value) || k != nil && k.Type == config.Password:
		return "the value is a secret; set the key in the configuration of the nodes"
	case k == nil:
		return "this release does not know the key"
	case k.Member:
		return "the key belongs to a single node; use `chronik cluster`"
	case !k.Dynamic && len(k.Before) > 0 && config.BrokerKey(k.Before[0]).Dynamic:
		return "the key cannot change while nodes run; use " + k.Before[0]
	case !k.Dynamic:
		return "the key cannot change while nodes run; set it in their configuration"
	case key == metadata.BucketDirectoryKey, strings.HasPrefix(key, "region.") && k.Type == config.String:
		return "the key belongs to one cluster; `chronik restore` and `chronik region` set it"
	}
	return ""
}

// Same reports whether two texts are the same value of a key. k is nil for an unknown key.
func Same(k *config.Key, a, b string) bool {
	return a == b || k != nil && canonical(k, a) == canonical(k, b)
}

func canonical(k *config.Key, value string) string {
	value = strings.TrimSpace(value)
	switch k.Type {
	case config.Boolean:
		return strings.ToLower(value)
	case config.List:
		return strings.Join(config.SplitList(value), ",")
	case config.Int, config.Short, config.Long:
		if n, err := strconv.ParseInt(value, 10, 64); err == nil {
			return strconv.FormatInt(n, 10)
		}
	case config.Double:
		if f, err := strconv.ParseFloat(value, 64); err == nil {
			return Decimal(f)
		}
	}
	return value
}

// Decimal returns a number without an exponent.
func Decimal(f float64) string { return strconv.FormatFloat(f, 'f', -1, 64) }
