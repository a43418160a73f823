package carryover

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/config"
)

// Settings are the values in a node's configuration that a restore compares, by name. Default
// values are left out. The map is nil if the settings are not known.
type Settings map[string]string

// What stands for values that are not saved.
const (
	isSet         = "(a value that is not saved)"
	authenticated = "(listeners with authentication)"
	mixed         = "(listeners with and without authentication)"
)

// valueMax is the length from which a value is abbreviated, since a backup's header has a limit.
const valueMax = 250

func names() []string { return slices.Concat(carried, required, private, noted) }

// Of returns the settings that a node was started with.
func Of(c *config.Config) Settings {
	all := Settings{}
	for _, name := range names() {
		if value, _ := valueOf(c, name); value != defaultOf(name) {
			all[name] = value
		}
	}
	return all
}

func defaultOf(name string) string {
	switch k := config.BrokerKey(name); {
	case name == "kafka":
		return ""
	case k.Topic != "":
		return config.TopicKey(k.Topic).Default
	default:
		return k.Default
	}
}

// valueOf returns a setting's value, and whether the node's configuration states it.
func valueOf(c *config.Config, name string) (value string, stated bool) {
	k := config.BrokerKey(name)
	switch {
	case name == "acl": // authorizer.class.name sets it, too
		return fmt.Sprint(c.Access.Control), !c.OmitsACL()
	case name == "kafka" && c.AuthenticatingListeners() == len(c.Kafka):
		return authenticated, true
	case name == "kafka" && c.AuthenticatingListeners() > 0:
		return mixed, len(c.OpenByOmission()) == 0
	case name == "kafka":
		return "", len(c.OpenByOmission()) == 0
	case k.Topic != "": // this includes synonyms in other units, such as log.retention.hours
		e := (&config.Layers{Start: c}).Topic(config.TopicKey(k.Topic), nil)
		return strings.TrimSpace(e.Value), e.Source == config.FromStart
	}
	values := c.GivenValues(name)
	value = strings.Join(values, " and ")
	switch {
	case len(values) == 0:
		return k.Default, false
	case value != "" && slices.Contains(private, name):
		value = isSet
	case k.Type == config.Boolean:
		value = strings.ToLower(value)
	case len(value) > valueMax:
		value = fmt.Sprintf("%.80s... (SHA-256 %.8x)", value, sha256.Sum256([]byte(value)))
	}
	return value, true
}

// Differences is the result of [Compare].
type Differences struct {
	Carry   map[string]string // the cluster-wide settings to add
	Missing []string          // a message for each setting that the new node must get first
	Notes   []string          // a message for each other difference
}

// Compare compares the old nodes' settings with a new node's. clusterWide are the old cluster's
// dynamic settings, which are restored anyway, and override the files.
func Compare(old Settings, clusterWide map[string]string, c *config.Config) Differences {
	d := Differences{Carry: map[string]string{}}
	if old == nil {
		return d
	}
	for _, name := range names() {
		was, set := old[name]
		if !set {
			was = defaultOf(name)
		}
		is, stated := valueOf(c, name)
		_, overridden := clusterWide[name]
		had := fmt.Sprintf("the old nodes had %s=%s", name, was)
		if was == "" {
			had = "the old nodes had the default of " + name
		}
		switch {
		case was == is, overridden && name != "super.users": // a node's super users add to the cluster's
		case slices.Contains(carried, name) && (!stated || config.DecidesWhatIsKept(name) && !keepsLonger(name, is, was)):
			d.Carry[name] = was
			d.Notes = append(d.Notes, had+", which becomes a cluster-wide setting")
		case stated, !set, slices.Contains(noted, name):
			d.Notes = append(d.Notes, fmt.Sprintf("%s, and this node has %q", had, is))
		default:
			d.Missing = append(d.Missing, fmt.Sprintf("%s, which this node lacks: restart the nodes with it, or with %s to go without", had, waiver(name)))
		}
	}
	return d
}

// waiver returns the explicit setting that accepts the default behavior.
func waiver(name string) string {
	switch name {
	case "kafka":
		return "kafka=tcp://HOST:PORT"
	case config.AuthorizeReadsKey: // its default depends on acl
		return name + "=false"
	}
	return name + "=" + defaultOf(name)
}

// keepsLonger reports whether a setting is a retention limit, and the value a exceeds b. Operators
// raise the retention to restore an old backup, whose records would otherwise expire at once.
func keepsLonger(name, a, b string) bool {
	var x, y int64
	if _, err := fmt.Sscan(a+" "+b, &x, &y); err != nil || !strings.HasPrefix(name, "log.retention.") {
		return false
	}
	return x < 0 || y >= 0 && x > y
}
