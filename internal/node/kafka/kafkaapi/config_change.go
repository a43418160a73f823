package kafkaapi

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas"
	"chronik/internal/node/observe/telemetry"
	tables "chronik/internal/views/table"
)

type resourceKey struct {
	kind kmsg.ConfigResourceType
	name string
}

// configChange changes the configuration of one resource. If a key is refused, nothing changes,
// unless allOrNothing says otherwise; the error names the refused keys.
type configChange struct {
	h            *Handlers
	key          resourceKey
	operations   []configOperation
	replace      bool
	validateOnly bool
	reason       string
	clientID     string
	principal    string // the requesting user; set if super users or advertised addresses change
	access       *access
	barrier      *barrierOnce // shared by the changes of a request

	refused []refusal // the keys that the last attempt refused
	stale   error     // why the metadata may be stale
}

type configOperation struct {
	name  string
	op    kmsg.IncrementalAlterConfigOp
	value *string
}

type refusal struct {
	key string
	err *kafka.Error
}

// alterAttempts limits how often a change is recomputed after a concurrent change of the same
// resource.
const alterAttempts = 10

// run validates the change and commits it. It returns once the change is in effect on this node.
func (c *configChange) run(ctx context.Context, duplicate bool) error {
	if err := c.checkRequest(duplicate); err != nil {
		return err
	}
	if c.key.kind == kmsg.ConfigResourceTypeBrokerLogger {
		return c.changeLoggers()
	}
	if c.namesStores() {
		return c.reloadStores()
	}
	if c.claims() {
		return c.h.clientError("claim the bucket", c.claim(ctx))
	}
	if c.flushes() {
		return c.h.clientError("flush "+c.key.name, c.flush(ctx))
	}
	c.refresh(ctx)
	return c.finish(ctx, c.commit(ctx))
}

func (c *configChange) checkRequest(duplicate bool) error {
	if duplicate {
		return kafka.ErrInvalidRequest.With("duplicate resource %q", c.key.name)
	}
	return c.checkForm()
}

// refresh waits for current metadata if stale ones could refuse the change.
func (c *configChange) refresh(ctx context.Context) {
	img := c.h.Store.Image()
	validated := func(o configOperation) bool { return o.value != nil && c.h.lacksRegistry(img, o.name, *o.value) }
	if img.Level() < compat.Newest || c.key.kind == kmsg.ConfigResourceTypeTopic && img.Topic(c.key.name) == nil ||
		slices.ContainsFunc(c.operations, validated) || c.changes(config.DeadLetterTopicKey) {
		c.stale = c.barrier.wait(ctx, c.h)
	}
}

// finish completes a change whose first attempt has returned err.
func (c *configChange) finish(ctx context.Context, err error) error {
	for attempts := 1; attempts < alterAttempts && errors.Is(err, kafka.ErrInvalidUpdateVersion); attempts++ {
		err = c.commit(ctx)
	}
	if c.stale != nil && unknown(kafka.CodeOf(err)) {
		err = c.stale
	}
	if err == nil && !c.validateOnly {
		err = c.h.applyConfig(ctx)
	} else if err == nil && c.takesOver() && c.h.Bucket != nil {
		err = c.h.Bucket.Owner.CheckWrites(ctx)
	}
	if err == nil && len(c.refused) > 0 {
		err = c.refusal("the other keys were set")
	}
	return c.h.clientError("change configuration of "+c.key.name, err)
}

// commit computes the change from the current image and sends it to the controller, which responds
// with INVALID_UPDATE_VERSION if the resource has changed since.
func (c *configChange) commit(ctx context.Context) error {
	cmd, err := c.command()
	if err != nil {
		return err
	}
	return c.h.Store.SetConfig(ctx, cmd, c.validateOnly)
}

func (c *configChange) command() (cmd metadata.SetConfig, _ error) {
	img := c.h.Store.Image()
	resource := metadata.Resource{Type: metadata.ResourceType(c.key.kind), Name: c.key.name}
	if err := c.checkResource(); err != nil {
		return cmd, err
	}
	current := img.Config(resource)
	next := c.apply(img, current)
	if c.needsDefaultKeep(current, next) {
		next[metadata.KeepKey] = metadata.UnstatedKeep
	}
	values := difference(current, next)
	if len(c.refused) > 0 && (len(values) == 0 || c.allOrNothing()) {
		return cmd, c.refusal("nothing was changed")
	}
	if err := c.checkTogether(img, next); err != nil {
		if len(c.refused) > 0 {
			return cmd, c.refusal("nothing was changed")
		}
		return cmd, err
	}
	if c.key.kind == kmsg.ConfigResourceTypeGroupConfig {
		c.noteSetBy(current, next, values)
	}
	if policy, set := next[metadata.PolicyKey]; set && c.changes(metadata.PolicyKey) {
		values[metadata.PolicyKey] = &policy // the same value confirms an inherited one
	}
	cmd = metadata.SetConfig{Resource: resource, Values: values, Base: img.Offset(), Reason: c.reason}
	if c.changesSuperUsers() {
		cmd.SuperUserRemains = len(c.h.Static.Access.SuperUsers) > 0 || slices.Contains(acl.Principals(next[metadata.SuperUsersKey]), c.principal)
	}
	return cmd, nil
}

// needsDefaultKeep reports whether the change turns backups on, although nobody has said how long
// deletions are kept. A value in the node's file reaches the metadata through backup.Service.
func (c *configChange) needsDefaultKeep(current, next map[string]string) bool {
	_, stored := next[metadata.KeepKey]
	return c.key.kind == kmsg.ConfigResourceTypeBroker && metadata.TurnsBackupOn(current, next) &&
		!stored && !c.h.Static.Stated(metadata.KeepKey)
}

// allOrNothing reports whether a refused key cancels the whole change, as in Kafka. Only a mirror
// gets its valid keys, and only if they cannot delete records that the full request would keep.
func (c *configChange) allOrNothing() bool {
	return !c.mayMirror() ||
		slices.ContainsFunc(c.refused, func(r refusal) bool { return config.DecidesWhatIsKept(r.key) })
}

// changesSuperUsers reports whether the request names the cluster's super users. A request that
// replaces all values without naming super.users keeps the super users.
func (c *configChange) changesSuperUsers() bool {
	return c.key.kind == kmsg.ConfigResourceTypeBroker && c.changes(metadata.SuperUsersKey)
}

func (c *configChange) changes(key string) bool {
	return slices.ContainsFunc(c.operations, func(o configOperation) bool { return o.name == key })
}

// refusal returns an error that names the refused keys and says what happened to the other keys.
func (c *configChange) refusal(others string) error {
	texts := lists.Map(c.refused, func(r refusal) string { return r.err.Msg })
	text := strings.Join(texts, "; ")
	if len(c.operations) > len(c.refused) && !(c.validateOnly && others != "nothing was changed") {
		text += "; " + others
	}
	if c.key.name != "" {
		text = c.resourceName() + ": " + text
	}
	return c.refused[0].err.With("%s", text)
}

func (c *configChange) resourceName() string {
	switch c.key.kind {
	case kmsg.ConfigResourceTypeTopic:
		return "topic " + c.key.name
	case kmsg.ConfigResourceTypeBroker:
		return "broker " + c.key.name
	case kmsg.ConfigResourceTypeClientMetrics:
		return "client metrics subscription " + c.key.name
	}
	return "group " + c.key.name
}

// checkForm validates the request independently of the resource.
func (c *configChange) checkForm() error {
	seen := map[string]bool{}
	for _, o := range c.operations {
		if seen[o.name] {
			return kafka.ErrInvalidRequest.With("duplicate key %s", o.name)
		}
		seen[o.name] = true
		if o.op < kmsg.IncrementalAlterConfigOpSet || o.op > kmsg.IncrementalAlterConfigOpSubtract {
			return kafka.ErrInvalidRequest.With("key %s: unknown operation %d", o.name, o.op)
		}
		if o.value == nil && o.op != kmsg.IncrementalAlterConfigOpDelete {
			return kafka.ErrInvalidRequest.With("key %s has no value", o.name)
		}
	}
	return nil
}

// apply returns the configuration after all operations. A refused operation leaves its key
// unchanged.
func (c *configChange) apply(img *metadata.Image, current map[string]string) map[string]string {
	c.refused = nil
	next := maps.Clone(current)
	if next == nil {
		next = map[string]string{}
	}
	for _, o := range c.operations {
		if o.op == kmsg.IncrementalAlterConfigOpDelete {
			delete(next, o.name)
			continue
		}
		if c.echoesOneReplica(img, o) {
			continue
		}
		value, err := c.value(img, next, o)
		if err != nil {
			c.refused = append(c.refused, refusal{o.name, err})
			continue
		}
		next[o.name] = value
	}
	// AlterConfigs replaces the whole configuration, so remove the keys that it omits. Skip that if
	// a key was refused, which would otherwise be removed too.
	if c.replace && len(c.refused) == 0 {
		maps.DeleteFunc(next, func(name, _ string) bool {
			return !c.keepsOmitted(name) && !c.changes(name)
		})
	}
	return next
}

// keepsOmitted reports whether a key survives an AlterConfigs that omits it. A tool for Kafka does
// not mean to remove the keys that Kafka lacks: it does not know them, or leaves them out because
// they are described as read-only.
func (c *configChange) keepsOmitted(name string) bool {
	switch c.key.kind {
	case kmsg.ConfigResourceTypeTopic:
		return !portable(name)
	case kmsg.ConfigResourceTypeBroker:
		k := config.BrokerKey(name)
		return k == nil || k.Own || name == metadata.SuperUsersKey
	case kmsg.ConfigResourceTypeGroupConfig:
		k := config.GroupKey(name)
		return k != nil && k.Own
	}
	return false
}

// value validates an operation and returns the key's new value. Kafka reports invalid broker values
// as INVALID_REQUEST.
func (c *configChange) value(img *metadata.Image, current map[string]string, o configOperation) (string, *kafka.Error) {
	k, unknown, bad := (*config.Key)(nil), error(nil), kafka.ErrInvalidConfig
	switch c.key.kind {
	case kmsg.ConfigResourceTypeTopic:
		k, unknown = config.TopicKey(o.name), config.CheckTopicKey(o.name)
	case kmsg.ConfigResourceTypeBroker:
		k, bad = config.BrokerKey(o.name), kafka.ErrInvalidRequest
		if k == nil {
			unknown = config.CheckBroker(o.name, "")
		}
	case kmsg.ConfigResourceTypeClientMetrics:
		if k = config.ClientMetricsKey(o.name); k == nil {
			return "", kafka.ErrInvalidRequest.With("unknown client metrics key %s; there are interval.ms, match and metrics", o.name)
		}
	default:
		k, unknown = config.GroupKey(o.name), config.CheckGroupKey(o.name)
	}
	if unknown != nil {
		return "", kafka.ErrInvalidConfig.With("%v", unknown)
	}
	if c.key.kind == kmsg.ConfigResourceTypeBroker && o.name == "advertise" {
		return "", bad.With("advertise is read at the start; for a running broker, set %s", config.AdvertisedKey)
	}
	if c.key.kind == kmsg.ConfigResourceTypeBroker && !k.Dynamic {
		return "", bad.With("%s cannot be changed while the broker runs; set it in the configuration file and restart", o.name)
	}
	if k.Member && c.key.name == "" {
		return "", bad.With("%s can be set only for single brokers", o.name)
	}
	value := *o.value
	if o.op != kmsg.IncrementalAlterConfigOpSet {
		if k.Type != config.List && o.name != metadata.SuperUsersKey {
			return "", kafka.ErrInvalidConfig.With("%s is not a list: it cannot be appended to or subtracted from", o.name)
		}
		value = alterList(k, current, o)
	}
	if err := k.Check(value); err != nil {
		return "", bad.With("%s: %v", o.name, err)
	}
	if err := k.CheckLevel(img.Level(), value); err != nil {
		return "", bad.With("%v", err)
	}
	if o.name == config.AdvertisedKey {
		if err := checkAdvertised(img, c.key.name, value); err != nil {
			return "", bad.With("%s: %v", o.name, err)
		}
	}
	if o.name == metadata.CordonKey {
		if err := c.h.checkCordonedDirs(c.key.name, value); err != nil {
			return "", bad.With("%s: %v", o.name, err)
		}
	}
	if o.name == "replication.via" { // the default needs what the topic key needs
		if err := c.h.Config.Load().CheckTopicHere("chronik."+o.name, value); err != nil {
			return "", bad.With("%v", err)
		}
	}
	if value != current[o.name] {
		if err := c.checkNewValue(img, o.name, value); err != nil {
			return "", bad.With("%v", err)
		}
	}
	return value, nil
}

// checkNewValue makes the checks that a value which is stored already need not pass again.
func (c *configChange) checkNewValue(img *metadata.Image, name, value string) error {
	switch c.key.kind {
	case kmsg.ConfigResourceTypeBroker:
		return c.h.Config.Load().CheckLoginPlugin(name, value)
	case kmsg.ConfigResourceTypeTopic:
		if err := c.h.Config.Load().CheckTopicHere(name, value); err != nil {
			return err
		}
		return c.h.checkValidation(img, c.key.name, name, value)
	}
	return nil
}

// checkResource validates the resource's type and name.
func (c *configChange) checkResource() error {
	switch name := c.key.name; c.key.kind {
	case kmsg.ConfigResourceTypeTopic:
		if name == "" {
			return kafka.ErrInvalidRequest.With("the topic name is empty; set defaults for all topics on brokers")
		}
		return kafka.CheckTopicName(name)
	case kmsg.ConfigResourceTypeBroker:
		if name == "" || c.ofMember() {
			return nil
		}
		return c.h.checkBrokerName(name)
	case kmsg.ConfigResourceTypeGroupConfig: // as in Kafka, the group need not exist
		if name == "" {
			return kafka.ErrInvalidRequest.With("the group name is empty; set defaults for all groups on brokers")
		}
		return nil
	case kmsg.ConfigResourceTypeClientMetrics:
		if name == "" {
			return kafka.ErrInvalidRequest.With("the name of the client metrics subscription is empty")
		}
		return nil
	}
	return unknownResource(c.key.kind)
}

// ofMember reports whether the change concerns only a registered broker's membership in the
// cluster, such as its drain or its demotion. Any broker accepts such a change, because the named
// broker may be down.
func (c *configChange) ofMember() bool {
	id, err := strconv.ParseInt(c.key.name, 10, 32)
	others := func(o configOperation) bool {
		k := config.BrokerKey(o.name)
		return k == nil || !k.Member && o.name != config.DemotionKey
	}
	return err == nil && !c.replace && len(c.operations) > 0 &&
		!slices.ContainsFunc(c.operations, others) && c.h.Store.Image().Broker(kafka.BrokerID(id)) != nil
}

// checkTogether checks that the values are consistent and then, in Kafka's order, that the topic
// exists. Keys that were set earlier may be unknown to this release; they do not prevent a change.
func (c *configChange) checkTogether(img *metadata.Image, next map[string]string) error {
	switch c.key.kind {
	case kmsg.ConfigResourceTypeTopic:
		if err := c.h.Config.Load().CheckTopicTogether(next, kafka.IsInternalTopic(c.key.name)); err != nil {
			return kafka.ErrInvalidConfig.With("topic %s: %v", c.key.name, err)
		}
		if img.Topic(c.key.name) == nil {
			return kafka.ErrUnknownTopicOrPartition.With("unknown topic %s", c.key.name)
		}
		if slices.ContainsFunc(c.operations, func(o configOperation) bool { return strings.HasPrefix(o.name, config.TableKey) }) {
			if err := tables.Check(c.h.Config.Load(), schemas.Exists(c.h.Store.Image()), next); err != nil {
				return kafka.ErrInvalidConfig.With("topic %s: %v", c.key.name, err)
			}
		}
		if err := tables.CheckLatest(img.Topic(c.key.name).Config, next); err != nil {
			return kafka.ErrInvalidConfig.With("topic %s: %v", c.key.name, err)
		}
		if err := c.h.Config.Load().CheckTieringOff(img.Topic(c.key.name).Config, next); err != nil {
			return kafka.ErrInvalidConfig.With("topic %s: %v", c.key.name, err)
		}
	case kmsg.ConfigResourceTypeBroker:
		allBrokers, thisBroker := img.Config(metadata.Resource{Type: metadata.BrokerResource}), img.Config(c.h.thisBroker())
		if c.key.name == "" {
			allBrokers = next
		} else {
			thisBroker = next
		}
		if _, err := c.h.Static.WithDynamic(allBrokers, thisBroker); err != nil {
			return kafka.ErrInvalidRequest.With("%v", err)
		}
	case kmsg.ConfigResourceTypeClientMetrics:
		if err := config.CheckMetricsInterval(next); err != nil {
			return kafka.ErrInvalidRequest.With("client metrics subscription %s: %v", c.key.name, err)
		}
		if slices.ContainsFunc(c.operations, func(o configOperation) bool { return o.name == "match" }) {
			if err := telemetry.Check(next); err != nil {
				return kafka.ErrInvalidConfig.With("client metrics subscription %s: %v", c.key.name, err)
			}
		}
	default:
		before := img.Config(metadata.Resource{Type: metadata.GroupResource, Name: c.key.name})
		if err := c.h.Config.Load().CheckGroup(before, next); err != nil {
			return kafka.ErrInvalidConfig.With("group %s: %v", c.key.name, err)
		}
		return c.checkDeadLetterTopic(img, before, next)
	}
	return nil
}
