package state

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	"go.yaml.in/yaml/v3"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/subject"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas"
)

// State is the content of a file, or of a cluster. A section that the file lacks is nil.
type State struct {
	Cluster *Resource
	Topics  map[string]Topic
	Groups  map[string]Resource
	Roles   map[string]Role
	ACLs    map[acl.Rule]Place
	Quotas  map[metadata.QuotaEntity]Quota
	Schemas map[string]Subject // subjects and contexts, by name; "" is the default context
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

// Resource is the cluster, a topic or a group in the file, with its configuration keys.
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

// Excluded returns why a file for `chronik apply` cannot set a key of the cluster's configuration;
// "" if it can.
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

// Read reads and checks a file. name is for errors, and for the paths of schemas, which are
// relative to its directory. files are those paths, and is returned even with an error.
func Read(name string, in io.Reader) (s *State, files []string, err error) {
	r := &reader{file: name}
	sections, err := r.sections(in)
	if err != nil {
		return nil, nil, err
	}
	s = new(State)
	// A section without a value counts as absent: a file that is cut off after "topics:" must not
	// ask for the deletion of all topics.
	if v := sections["cluster"]; !isNull(v.Node) {
		s.Cluster = &Resource{v.Place, r.clusterConfig(r.fields(v, "config")["config"])}
	}
	if v := sections["topics"]; !isNull(v.Node) {
		s.Topics = r.topics(v)
	}
	if v := sections["groups"]; !isNull(v.Node) {
		s.Groups = r.groups(v)
	}
	if v := sections["roles"]; !isNull(v.Node) {
		s.Roles = r.roles(v)
	}
	if v := sections["acls"]; !isNull(v.Node) {
		s.ACLs = r.acls(v)
	}
	if v := sections["quotas"]; !isNull(v.Node) {
		s.Quotas = r.quotas(v)
	}
	if v := sections["schemas"]; !isNull(v.Node) {
		s.Schemas = r.subjects(v)
	}
	if err := r.err(); err != nil {
		return nil, r.files, err
	}
	return s, r.files, nil
}

// ReadTopics returns the topics of a file, whatever mistakes it has. Their settings may be invalid.
// It fails only if the file cannot be read as YAML.
func ReadTopics(name string, in io.Reader) (map[string]Topic, error) {
	r := &reader{file: name}
	sections, err := r.sections(in)
	if err != nil || isNull(sections["topics"].Node) {
		return nil, err
	}
	return r.topics(sections["topics"]), nil
}

func (r *reader) sections(in io.Reader) (map[string]value, error) {
	text, err := io.ReadAll(io.LimitReader(in, BytesMax+1))
	if err != nil {
		return nil, err
	}
	if len(text) > BytesMax {
		return nil, fmt.Errorf("%s has more than %d MiB; split it", r.file, BytesMax>>20)
	}
	root, err := r.parse(text)
	if err != nil {
		return nil, err
	}
	return r.fields(value{root, Place{File: r.file, Line: root.Line}},
		"cluster", "topics", "groups", "roles", "acls", "quotas", "schemas"), nil
}

func (r *reader) topics(v value) map[string]Topic {
	topics, similar := map[string]Topic{}, map[string]string{}
	for _, e := range r.entries(v) {
		dotless := strings.ReplaceAll(e.name, ".", "_")
		if err := kafka.CheckTopicName(e.name); err != nil {
			r.fail(e.value, "%s", *kafka.Message(err))
		} else if IsInternal(e.name) {
			r.fail(e.value, "the topic is internal; remove it from the file")
		} else if other := similar[dotless]; other != "" {
			r.fail(e.value, "the name collides with %s: they differ only in '.' and '_'", other)
		}
		similar[dotless] = e.name
		f := r.fields(e.value, "partitions", "replicas", "config")
		topics[e.name] = Topic{
			Resource:   Resource{e.Place, r.config(f["config"], config.TopicKey, config.CheckTopicKey)},
			Partitions: r.count(f["partitions"], math.MaxInt32), Replicas: r.count(f["replicas"], math.MaxInt16),
		}
	}
	return topics
}

func (r *reader) groups(v value) map[string]Resource {
	groups := map[string]Resource{}
	for _, e := range r.entries(v) {
		if e.name == "" {
			r.fail(e.value, "the name of the group is empty")
		}
		values := r.config(r.fields(e.value, "config")["config"], config.GroupKey, config.CheckGroupKey)
		groups[e.name] = Resource{e.Place, values}
	}
	return groups
}

func (r *reader) clusterConfig(v value) map[string]string {
	return r.config(v, config.BrokerKey, func(name string) error {
		if config.BrokerKey(name) == nil {
			return config.CheckBroker(name, "")
		}
		if why := Excluded(name, ""); why != "" {
			return errors.New(why)
		}
		return nil
	})
}

// config reads a map of configuration keys. check refuses a name; find returns its definition.
func (r *reader) config(v value, find func(string) *config.Key, check func(string) error) map[string]string {
	values := map[string]string{}
	for _, e := range r.entries(v) {
		if err := check(e.name); err != nil {
			r.fail(e.value, "%v", err)
			continue
		}
		k, text, ok := find(e.name), "", true
		if e.name == metadata.SuperUsersKey && e.Kind == yaml.SequenceNode {
			text = strings.Join(r.names(e.value), ";")
		} else if text, ok = r.setting(k, e.value); !ok {
			continue
		}
		if err := k.Check(text); err != nil {
			r.fail(e.value, "%v", err)
		}
		values[e.name] = text
	}
	return values
}

// Encode returns the file of a state. Equal states give equal bytes.
func (s *State) Encode() ([]byte, error) {
	root := mapping()
	if s.Cluster != nil {
		putConfig(put(root, "cluster", mapping()), s.Cluster.Config, config.BrokerKey)
	}
	if s.Topics != nil {
		topics := put(root, "topics", mapping())
		for _, name := range slices.Sorted(maps.Keys(s.Topics)) {
			t, m := s.Topics[name], put(topics, name, mapping())
			if t.Partitions != 0 {
				put(m, "partitions", plain(t.Partitions))
			}
			if t.Replicas != 0 {
				put(m, "replicas", plain(t.Replicas))
			}
			putConfig(m, t.Config, config.TopicKey)
		}
	}
	if s.Groups != nil {
		groups := put(root, "groups", mapping())
		for _, name := range slices.Sorted(maps.Keys(s.Groups)) {
			putConfig(put(groups, name, mapping()), s.Groups[name].Config, config.GroupKey)
		}
	}
	if s.Roles != nil {
		put(root, "roles", rolesNode(s.Roles))
	}
	if s.ACLs != nil {
		put(root, "acls", aclsNode(s.ACLs))
	}
	if s.Quotas != nil {
		put(root, "quotas", quotasNode(s.Quotas))
	}
	if s.Schemas != nil {
		put(root, "schemas", subjectsNode(s.Schemas))
	}
	var out bytes.Buffer
	encoder := yaml.NewEncoder(&out)
	encoder.SetIndent(2)
	if err := encoder.Encode(root); err != nil {
		return nil, err
	}
	err := encoder.Close()
	return out.Bytes(), err
}

func putConfig(resource *yaml.Node, values map[string]string, find func(string) *config.Key) {
	if len(values) == 0 {
		return
	}
	m := put(resource, "config", mapping())
	for _, name := range slices.Sorted(maps.Keys(values)) {
		switch k := find(name); {
		case k == nil, k.Type == config.String, k.Type == config.List, k.Type == config.Class:
			put(m, name, text(values[name]))
		case len(values[name]) > 15: // tools that read numbers as floats, such as Helm, would round it
			put(m, name, text(canonical(k, values[name])))
		default:
			put(m, name, plain(canonical(k, values[name])))
		}
	}
}

func mapping() *yaml.Node { return &yaml.Node{Kind: yaml.MappingNode} }

// put adds an entry to the YAML mapping m, and returns the value.
func put(m *yaml.Node, name string, value *yaml.Node) *yaml.Node {
	key := text(name)
	if key.Style == yaml.LiteralStyle {
		key.Style = yaml.DoubleQuotedStyle
	}
	m.Content = append(m.Content, key, value)
	return value
}

// plain returns a number or a boolean.
func plain(value any) *yaml.Node { return &yaml.Node{Kind: yaml.ScalarNode, Value: fmt.Sprint(value)} }

var (
	word    = sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(`^[A-Za-z_][-A-Za-z0-9_./]*$`) })
	keyword = sync.OnceValue(func() *regexp.Regexp {
		return regexp.MustCompile(`(?i)^(y|n|yes|no|on|off|true|false|null)$`)
	})
)

// text returns a node that all versions of YAML read as this text.
func text(s string) *yaml.Node {
	n := &yaml.Node{Kind: yaml.ScalarNode, Tag: "!!str", Value: s, Style: yaml.DoubleQuotedStyle}
	switch {
	case word().MatchString(s) && !keyword().MatchString(s):
		n.Style = 0
	case strings.ContainsFunc(s, func(c rune) bool { return c != '\n' && !unicode.IsPrint(c) }):
	case !strings.Contains(s, "\n") && strings.Contains(s, `"`):
		n.Style = yaml.SingleQuotedStyle
	case strings.Contains(s, "\n") && s[0] != ' ' && s[0] != '\n' && !strings.HasSuffix(s, "\n\n"):
		n.Style = yaml.LiteralStyle
	}
	return n
}

func texts(all ...string) *yaml.Node {
	list := &yaml.Node{Kind: yaml.SequenceNode, Style: yaml.FlowStyle}
	list.Content = lists.Map(all, text)
	return list
}
