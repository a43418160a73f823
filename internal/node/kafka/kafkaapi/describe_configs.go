package kafkaapi

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

// describeConfigs (key 32).
//
//	1   sources and synonyms (KIP-226)
//	3   types and documentation (KIP-569)
func (h *Handlers) describeConfigs(ctx context.Context, r *Request, req *kmsg.DescribeConfigsRequest, resp *kmsg.DescribeConfigsResponse) {
	if asksForPauses(req) {
		resp.Resources = append(resp.Resources, h.describePauses(ctx, r, req.Resources[0].ResourceName))
		return
	}
	img := h.Store.Image()
	var barrier barrierOnce
	refused := make([]error, len(req.Resources))
	for i := range req.Resources {
		if t := &req.Resources[i]; asksForDeletion(t) {
			refused[i] = r.access.check(acl.Delete, acl.Topic, t.ResourceName)
		} else if t.ResourceType == RoleResource {
			refused[i] = r.access.checkDescribeRoles(req)
		} else if !asksForHTTPAddress(t) {
			refused[i] = r.access.checkConfig(acl.DescribeConfigs, t.ResourceType, t.ResourceName)
		}
	}
	for i := range req.Resources {
		if t := &req.Resources[i]; refused[i] == nil &&
			(t.ResourceType == RoleResource || t.ResourceType == kmsg.ConfigResourceTypeTopic && img.Topic(t.ResourceName) == nil) {
			_ = barrier.wait(ctx, h)
			img = h.Store.Image()
			break
		}
	}
	alike := map[string][]kmsg.DescribeConfigsResponseResourceConfig{} // by settingsKey
	for i := range req.Resources {
		resource := &req.Resources[i]
		rr := kmsg.DescribeConfigsResponseResource{ResourceType: resource.ResourceType, ResourceName: resource.ResourceName}
		key := ""
		if refused[i] == nil {
			key = settingsKey(img, resource)
		}
		if rr.Configs = alike[key]; rr.Configs != nil {
			resp.Resources = append(resp.Resources, rr)
			continue
		}
		entries, err := []config.Entry(nil), refused[i]
		if err == nil {
			entries, err = h.configEntries(img, r.Conn, resource)
		}
		if err == nil && resource.ResourceType == kmsg.ConfigResourceTypeTopic {
			entries = append(entries, h.reports(img, img.Topic(resource.ResourceName), resource.ConfigNames)...)
		}
		if err == nil && asksForWindows(resource) {
			entries = append(entries, h.dedupStatus(img.Topic(resource.ResourceName)))
		}
		if err == nil && asksForDeletion(resource) {
			entries = []config.Entry{h.foreseeDeletion(ctx, img, img.Topic(resource.ResourceName))}
		}
		if barrier.err != nil && unknown(kafka.CodeOf(err)) {
			err = barrier.err
		}
		rr.ErrorCode, rr.ErrorMessage = kafka.CodeOf(err), adminMessage(err)
		rr.Configs = []kmsg.DescribeConfigsResponseResourceConfig{}
		for _, e := range entries {
			if len(resource.ConfigNames) == 0 || slices.Contains(resource.ConfigNames, e.Key.Name) {
				rr.Configs = append(rr.Configs, configEntry(resource.ResourceType, e, req))
			}
		}
		if key != "" && err == nil {
			alike[key] = rr.Configs
		}
		resp.Resources = append(resp.Resources, rr)
	}
}

// reports returns those of a topic's read-only keys that a request names.
func (h *Handlers) reports(img *metadata.Image, t *metadata.Topic, names []string) (entries []config.Entry) {
	if slices.Contains(names, TierStatusKey) {
		entries = append(entries, h.tierStatus(img, t))
	}
	if slices.Contains(names, PlacedKey) {
		entries = append(entries, placedPartitions(t))
	}
	if slices.Contains(names, InheritedPolicyKey) {
		const doc = "Whether cleanup.policy is that of a deleted topic, and ends if the first record has no key."
		entries = append(entries, reportEntry(InheritedPolicyKey, doc, t.InheritedPolicy))
	}
	return entries
}

// settingsKey returns all that the whole configuration of a topic depends on, so that the many
// topics with the same settings can share their part of a response. It returns "" for any other
// resource.
func settingsKey(img *metadata.Image, resource *kmsg.DescribeConfigsRequestResource) string {
	topic := img.Topic(resource.ResourceName)
	if topic == nil || resource.ResourceType != kmsg.ConfigResourceTypeTopic || len(resource.ConfigNames) > 0 {
		return ""
	}
	replicas := fewestReplicas(topic)
	return fmt.Sprintf("%d %d %q", replicas, img.InheritedMinInsyncReplicas(topic.Name, replicas), topic.Config)
}

// asksForHTTPAddress reports whether a client requests only the address of a broker's HTTP API or
// schema registry. Like the addresses in Metadata, these need no permission: a user who may only
// read topics needs them to search and to decode records.
func asksForHTTPAddress(r *kmsg.DescribeConfigsRequestResource) bool {
	return r.ResourceType == kmsg.ConfigResourceTypeBroker && len(r.ConfigNames) == 1 &&
		(r.ConfigNames[0] == "http" || r.ConfigNames[0] == "schemas")
}

// layers returns the sources of configuration values as of img.
func (h *Handlers) layers(img *metadata.Image) *config.Layers {
	return &config.Layers{
		Start:      h.Static,
		AllBrokers: img.DescribedDefaults(),
		ThisBroker: img.Config(h.thisBroker()),
	}
}

// Setting returns this node's own value of a broker key; "" for an unknown key.
func (h *Handlers) Setting(name string) string {
	k, img := config.BrokerKey(name), h.Store.Image()
	if k == nil {
		return ""
	}
	return h.effective(withClusterDefault(img, h.layers(img).Broker(k))).Value
}

func (h *Handlers) thisBroker() metadata.Resource { return metadata.BrokerConfig(h.NodeID) }

func (h *Handlers) configEntries(img *metadata.Image, conn *Conn, resource *kmsg.DescribeConfigsRequestResource) ([]config.Entry, error) {
	var entries []config.Entry
	layers := h.layers(img)
	name := resource.ResourceName
	switch resource.ResourceType {
	case kmsg.ConfigResourceTypeTopic:
		if err := kafka.CheckTopicName(name); err != nil {
			return nil, err
		}
		topic := img.Topic(name)
		if topic == nil {
			return nil, kafka.ErrUnknownTopicOrPartition.With("unknown topic %s", name)
		}
		return h.TopicConfig(img, topic), nil
	case kmsg.ConfigResourceTypeBroker:
		if name != "" {
			if err := h.checkBrokerName(name); err != nil {
				return nil, err
			}
		}
		keys := config.BrokerKeys()
		for i := range keys {
			if name != "" {
				if e := h.effective(withClusterValue(img, layers.Broker(&keys[i]), img.ClusterMinInsyncReplicas())); !keys[i].Reported &&
					(!keys[i].Hidden || e.Source != config.FromDefault) {
					entries = append(entries, e)
				}
			} else if value, ok := layers.AllBrokers[keys[i].Name]; ok {
				entries = append(entries, config.Entry{Key: &keys[i], Value: value, Set: true, Source: config.FromAllBrokers,
					Synonyms: []config.Synonym{{Name: keys[i].Name, Value: value, Source: config.FromAllBrokers}}})
			}
		}
		if name != "" {
			entries = append(entries, h.addressConfigs(img, conn)...)
			entries = append(entries, h.loginConfigs()...)
			entries = append(entries, protocolVersion)
			entries = append(entries, unknownEntries(layers.ThisBroker, config.BrokerKey, config.FromBroker)...)
		}
		return append(entries, unknownEntries(layers.AllBrokers, config.BrokerKey, config.FromAllBrokers)...), nil
	case kmsg.ConfigResourceTypeGroupConfig:
		if name == "" {
			return nil, kafka.ErrInvalidRequest.With("the group name is empty")
		}
		keys := config.GroupKeys()
		for i := range keys {
			entries = append(entries, layers.Group(&keys[i], img.Config(metadata.Resource{Type: metadata.GroupResource, Name: name})))
		}
		return entries, nil
	case RoleResource:
		return memberEntries(img, name), nil
	case kmsg.ConfigResourceTypeBrokerLogger:
		return h.loggerEntries(name)
	case kmsg.ConfigResourceTypeClientMetrics: // as in Kafka, the subscription need not exist
		if name == "" {
			return nil, kafka.ErrInvalidRequest.With("the name of the client metrics subscription is empty")
		}
		keys := config.ClientMetricsKeys()
		for i := range keys {
			entries = append(entries, config.ClientMetrics(&keys[i], img.Config(metadata.Resource{Type: metadata.ClientMetricsResource, Name: name})))
		}
		return entries, nil
	}
	return nil, unknownResource(resource.ResourceType)
}

// TopicConfig returns the keys of a topic with their values and sources.
func (h *Handlers) TopicConfig(img *metadata.Image, topic *metadata.Topic) []config.Entry {
	var entries []config.Entry
	layers, keys := h.layers(img), config.TopicKeys()
	for i := range keys {
		if e := topicEntry(img, layers, &keys[i], topic); e.Source != config.FromDefault || !keys[i].Hidden {
			entries = append(entries, e)
		}
	}
	return append(entries, unknownEntries(topic.Config, config.TopicKey, config.FromTopic)...)
}

// unknownEntries returns the keys that a newer release set and this release does not know.
func unknownEntries(values map[string]string, find func(string) *config.Key, source config.Source) []config.Entry {
	var entries []config.Entry
	for _, name := range slices.Sorted(maps.Keys(values)) {
		if find(name) == nil {
			k := &config.Key{Name: name, Type: config.String, Dynamic: true,
				Doc: "Unknown to this release. While it is set, this node neither deletes nor compacts records of the affected topics."}
			entries = append(entries, config.Entry{Key: k, Value: values[name], Set: true, Source: source,
				Synonyms: []config.Synonym{{Name: name, Value: values[name], Source: source}}})
		}
	}
	return entries
}

func topicEntry(img *metadata.Image, layers *config.Layers, k *config.Key, topic *metadata.Topic) config.Entry {
	e := layers.Topic(k, topic.Config)
	if k.Name != metadata.MinInsyncReplicasKey || e.Source == config.FromTopic { // tools compare a topic's own value with their files
		return e
	}
	replicas := fewestReplicas(topic)
	e = withClusterValue(img, e, img.InheritedMinInsyncReplicas(topic.Name, replicas))
	// Kafka's tools compare the ISR with this value, and would always list a topic with one replica
	// as below its minimum.
	if inherited, _ := strconv.Atoi(e.Value); replicas > 0 { // withClusterValue has formatted the number
		e.Value = strconv.Itoa(min(inherited, replicas))
	}
	return e
}

// fewestReplicas returns the lowest number of replicas that count for min.insync.replicas in any
// partition of a topic; 0 if it has no partitions.
func fewestReplicas(topic *metadata.Topic) (fewest int) {
	for p := range topic.Partitions.All() {
		if n := len(p.Settled(p.Replicas)); fewest == 0 || n < fewest {
			fewest = n
		}
	}
	return fewest
}

// withClusterValue shows the min.insync.replicas that applies, which may be higher than this node's
// own. The synonyms keep the values as they were set.
func withClusterValue(img *metadata.Image, e config.Entry, agreed int) config.Entry {
	if e.Key.Name != metadata.MinInsyncReplicasKey || e.Source == config.FromTopic {
		return e
	}
	e = withClusterDefault(img, e)
	own, _ := strconv.Atoi(strings.TrimSpace(e.Value)) // validated when it was set
	e.Value = strconv.Itoa(max(own, agreed))
	return e
}

// withClusterDefault fills in the default of min.insync.replicas, which depends on the number of
// brokers.
func withClusterDefault(img *metadata.Image, e config.Entry) config.Entry {
	if e.Key.Name != metadata.MinInsyncReplicasKey || e.Source != config.FromDefault {
		return e
	}
	e.Value = strconv.Itoa(img.DefaultMinInsyncReplicas())
	for i := range e.Synonyms {
		if e.Synonyms[i].Source == config.FromDefault {
			e.Synonyms[i].Value = e.Value
		}
	}
	return e
}

// effective fills in the values that are not simply taken from the highest-priority source. The
// super users are the union of the cluster's and this node's lists, and a port of 0 for HTTP or the
// schema registry is replaced by the actual port.
func (h *Handlers) effective(e config.Entry) config.Entry {
	switch {
	case e.Key.Name == metadata.SuperUsersKey:
		all := lists.Map(e.Synonyms, func(s config.Synonym) string { return s.Value })
		e.Value = strings.Join(acl.Principals(strings.Join(all, ";")), ";")
	case e.Key.Name == "http" && h.HTTPPort != 0:
		if addr, ok := strings.CutSuffix(e.Value, ":0"); ok {
			e.Value = addr + ":" + strconv.Itoa(int(h.HTTPPort))
		}
	case e.Key.Name == "schemas" && h.SchemasAddress != "":
		e.Value = h.SchemasAddress
	case e.Key.Name == config.AuthorizeReadsKey && !e.Set:
		e.Value, e.Set = strconv.FormatBool(h.Static.HTTPAuthorizeReads), true
	}
	return e
}

func unknownResource(t kmsg.ConfigResourceType) error {
	return kafka.ErrInvalidRequest.With("unknown resource type %d", t)
}

// checkBrokerName returns an error unless the name is the ID of this broker.
func (h *Handlers) checkBrokerName(name string) error {
	id, err := strconv.ParseInt(name, 10, 32)
	if err != nil {
		return kafka.ErrInvalidRequest.With("broker ID %q is not a number", name)
	}
	if kafka.BrokerID(id) != h.NodeID {
		if h.Store.Image().Broker(kafka.BrokerID(id)) == nil {
			return kafka.ErrInvalidRequest.With("there is no broker %d; this is broker %d", id, h.NodeID)
		}
		return kafka.ErrInvalidRequest.With("this is broker %d, not %d", h.NodeID, id)
	}
	return nil
}

func configEntry(resource kmsg.ConfigResourceType, e config.Entry, req *kmsg.DescribeConfigsRequest) kmsg.DescribeConfigsResponseResourceConfig {
	c := kmsg.NewDescribeConfigsResponseResourceConfig()
	c.Name = e.Key.Name
	c.IsSensitive = e.Key.Type == config.Password
	if resource == RoleResource { // the name of a member may look like the key of a secret
		c.Value = new(e.Value)
	} else if e.Set && !c.IsSensitive {
		c.Value = new(config.WithoutCredentials(e.Key.Name, e.Value))
	}
	c.Source, c.IsDefault = kmsg.ConfigSource(e.Source), e.Source == config.FromDefault
	c.ReadOnly = resource == kmsg.ConfigResourceTypeBroker && !e.Key.Dynamic || resource == kmsg.ConfigResourceTypeTopic && !portable(e.Key.Name)
	c.ConfigType = kmsg.ConfigType(e.Key.Type)
	c.ConfigSynonyms = []kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{}
	if req.IncludeSynonyms {
		for _, s := range e.Synonyms {
			cs := kmsg.DescribeConfigsResponseResourceConfigConfigSynonym{Name: s.Name, Source: kmsg.ConfigSource(s.Source)}
			if !c.IsSensitive {
				cs.Value = new(config.WithoutCredentials(s.Name, s.Value))
			}
			c.ConfigSynonyms = append(c.ConfigSynonyms, cs)
		}
	}
	if req.IncludeDocumentation && e.Key.Doc != "" {
		c.Documentation = &e.Key.Doc
	}
	return c
}

// portable reports whether Apache Kafka accepts a topic key; hidden and recent keys are of
// only some releases. The others are described as read-only, although they can be changed, because
// MirrorMaker then does not copy them. Kafka refuses a whole configuration with one unknown key, so
// the copy would lose its compaction and retention too.
func portable(name string) bool {
	k := config.TopicKey(name)
	return k != nil && !k.Own && !k.Hidden && !k.Recent
}

// kafkaRelease is the release of Apache Kafka whose API clients find here.
const kafkaRelease = "4.3"

// ProtocolVersionKey is the name of a broker key that only reports a value; nobody can set it.
const ProtocolVersionKey = "inter.broker.protocol.version"

// protocolVersion is where tools such as Kafka UI look for the broker's release, to decide which
// requests they may send. Their other source, the feature metadata.version, would invite
// kafka-features to upgrade it.
var protocolVersion = config.Entry{
	Key: &config.Key{Name: ProtocolVersionKey, Type: config.String,
		Doc: "The release of Apache Kafka whose API this node serves, for tools that ask. It cannot be set; see chronik cluster upgrade."},
	Value: kafkaRelease, Set: true, Source: config.FromDefault,
}

// loginConfigs returns the mechanisms and roles claims in which listeners differ from the node-wide
// settings. Commands need them to tell how a DENY could be escaped.
func (h *Handlers) loginConfigs() (entries []config.Entry) {
	for i, l := range h.Static.Kafka {
		add := func(key, value string) {
			k := *config.BrokerKey(key)
			k.Name = "listener.name." + strings.ToLower(config.KafkaListener(l.Name)) + "." + key
			entries = append(entries, config.Entry{Key: &k, Value: value, Set: true, Source: config.FromStart})
		}
		own := h.Static.SecurityOf(i)
		if l.SASL && !slices.Equal(own.Mechanisms, h.Static.Mechanisms) {
			add("sasl.enabled.mechanisms", strings.Join(own.Mechanisms, ","))
		}
		if l.SASL && own.OAuth.RolesClaim != h.Static.OAuth.RolesClaim {
			add(config.RolesClaimKey, own.OAuth.RolesClaim)
		}
	}
	return entries
}

// addressConfigs returns this broker's addresses, data directory, rack and voters under Kafka's
// names.
func (h *Handlers) addressConfigs(img *metadata.Image, conn *Conn) []config.Entry {
	values := map[string]string{"broker.id": strconv.Itoa(int(h.NodeID)), "log.dirs": h.dataDir(), "process.roles": "broker,controller",
		"broker.rack": h.Static.Rack}
	voters := lists.Map(h.Static.ClusterVoters, func(v config.Voter) string { return fmt.Sprintf("%d@%s", v.ID, v.Addr) })
	values["controller.quorum.voters"] = strings.Join(voters, ",")
	var listeners, advertised []string
	for i := range h.Static.Kafka {
		listeners = append(listeners, config.KafkaListener(h.Static.Kafka[i].Name)+"://"+h.Static.Kafka[i].Addr)
	}
	values["listeners"] = strings.Join(listeners, ",")
	if b := img.Broker(h.NodeID); b != nil {
		for _, e := range img.Advertised(b) {
			if e.Host == "" && conn != nil {
				e.Host = conn.Local.Host
			}
			if strings.Contains(e.Host, ":") {
				e.Host = "[" + e.Host + "]"
			}
			advertised = append(advertised, config.KafkaListener(e.Listener)+"://"+e.Host+":"+strconv.Itoa(int(e.Port)))
		}
		values["advertised.listeners"] = strings.Join(advertised, ",")
	}
	return h.withAdvertisedSource(img, config.Reported(values))
}

// listedResources are the resource types that a request without types returns.
var listedResources = []int8{int8(kmsg.ConfigResourceTypeTopic), int8(kmsg.ConfigResourceTypeBroker), int8(kmsg.ConfigResourceTypeBrokerLogger),
	int8(kmsg.ConfigResourceTypeClientMetrics), int8(kmsg.ConfigResourceTypeGroupConfig)}

// listConfigResources (key 74) returns the topics, the brokers, and the groups and client metrics
// subscriptions with a configuration.
//
//	0   client metrics only (KIP-714)
//	1   other types (KIP-1142)
func (h *Handlers) listConfigResources(_ context.Context, r *Request, req *kmsg.ListConfigResourcesRequest, resp *kmsg.ListConfigResourcesResponse) {
	if err := r.access.checkCluster(acl.DescribeConfigs); err != nil {
		resp.ErrorCode = kafka.CodeOf(err)
		return
	}
	types := req.ResourceTypes
	switch {
	case r.Version == 0:
		types = []int8{int8(kmsg.ConfigResourceTypeClientMetrics)}
	case len(types) == 0:
		types = listedResources
	}
	for _, t := range types {
		if !slices.Contains(listedResources, t) {
			resp.ErrorCode = kafka.ErrUnsupportedVersion.Code
			return
		}
	}
	img := h.Store.Image()
	for _, t := range lists.Set(types) {
		for _, name := range configResources(img, kmsg.ConfigResourceType(t)) {
			row := kmsg.NewListConfigResourcesResponseConfigResource()
			row.Name, row.Type = name, t
			resp.ConfigResources = append(resp.ConfigResources, row)
		}
	}
}

func configResources(img *metadata.Image, t kmsg.ConfigResourceType) []string {
	var names []string
	switch t {
	case kmsg.ConfigResourceTypeTopic:
		for topic := range img.Topics() {
			names = append(names, topic.Name)
		}
	case kmsg.ConfigResourceTypeBroker, kmsg.ConfigResourceTypeBrokerLogger:
		for b := range img.Brokers() {
			names = append(names, strconv.Itoa(int(b.ID)))
		}
	case kmsg.ConfigResourceTypeGroupConfig, kmsg.ConfigResourceTypeClientMetrics:
		for r := range img.ConfiguredResources() {
			if r.Type == metadata.ResourceType(t) && len(img.Config(r)) > 0 {
				names = append(names, r.Name)
			}
		}
	}
	return names
}
