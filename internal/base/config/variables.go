package config

import (
	"cmp"
	"fmt"
	"path"
	"slices"
	"strconv"
	"strings"
)

// KafkaPrefix begins the variables of Kafka's container images: KAFKA_NUM_PARTITIONS and Bitnami's
// KAFKA_CFG_NUM_PARTITIONS are num.partitions.
const KafkaPrefix = "KAFKA_"

const bitnamiPrefix = KafkaPrefix + "CFG_"

// VariablesKey is the key that decides whether these variables are read.
const VariablesKey = "kafka.variables"

const (
	variablesAuto = "auto"
	variablesOff  = "off"
)

const variablesHint = "KAFKA_* variables are read like server.properties. Set chronik's own keys as CHRONIK_*, such as CHRONIK_CLUSTER_TLS " +
	"for cluster.tls; CHRONIK_KAFKA_VARIABLES=off ignores all KAFKA_* variables"

// clusterID is the one variable of these images without the prefix.
const clusterID = "CLUSTER_ID"

// createTopics is a variable of older images. It is not a key, but gets a hint of its own, because
// users expect the topics to appear.
const (
	createTopics    = "KAFKA_CREATE_TOPICS"
	createTopicsWhy = "no topic is created from it; name a file with the topics in CHRONIK_APPLY_FILE"
)

// variable is an environment variable for one of Kafka's images.
type variable struct {
	name, value string
	key         string // the name as a key, which may not exist
}

// keySpelling turns a variable's name into a key. Bitnami's image has no escape for a hyphen; it
// knows the hyphens in the names of the SCRAM mechanisms instead.
var keySpelling = strings.NewReplacer("scram_sha_", "scram-sha-", "___", "-", "__", "_", "_", ".")

// commandVariables are shell commands whose output wurstmeister's image puts into other variables.
var commandVariables = []string{"HOSTNAME_COMMAND", "PORT_COMMAND", "BROKER_ID_COMMAND", "RACK_COMMAND"}

// kafkaVariables returns the variables to read, with Bitnami's last, and the variables to skip.
func kafkaVariables(environ []string) (plain []variable, skipped []Ignored) {
	var bitnami []variable
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		switch {
		case slices.Contains(commandVariables, name):
			skipped = append(skipped, Ignored{Name: name, Place: "environment", Why: "the node runs no commands"})
			continue
		case !strings.HasPrefix(name, KafkaPrefix) && name != clusterID || isServiceLink(name, value):
			continue
		case strings.TrimSpace(value) == "":
			skipped = append(skipped, Ignored{Name: name, Place: name, Why: "it is empty"})
			continue
		}
		list := &plain
		key, ok := strings.CutPrefix(name, bitnamiPrefix)
		if ok {
			list = &bitnami
		} else {
			key = strings.TrimPrefix(name, KafkaPrefix)
		}
		*list = append(*list, variable{name: name, value: value, key: keySpelling.Replace(strings.ToLower(key))})
	}
	return append(plain, bitnami...), skipped
}

// isKey reports whether the variable names a broker key of Kafka.
func (v variable) isKey() bool {
	k := brokerIndex[v.key]
	return k != nil && !k.Own || isOfListener(v.key)
}

// clientPrefixes are the prefixes of broker keys whose variables may be meant for clients or their
// logging instead.
var clientPrefixes = []string{
	"ssl.", "sasl.", "security.", "compression.", "connections.", "socket.", "fetch.", "config.", "metric", "request.", "message.max.",
}

// ofBroker reports whether the variable can only be meant for a broker.
func (v variable) ofBroker() bool {
	return strings.HasPrefix(v.name, bitnamiPrefix) || v.name == clientUsersName || v.name == initialControllers ||
		v.key == oldAdvertisedHost || v.key == oldAdvertisedPort ||
		v.isKey() && v.key != "log.dir" && !slices.ContainsFunc(clientPrefixes, func(p string) bool { return strings.HasPrefix(v.key, p) })
}

// forImages is configuration that users wrote for one of Kafka's container images.
type forImages struct {
	variables          []variable
	properties, logins string // the names of a mounted server.properties and JAAS file, or ""
}

func (f forImages) empty() bool { return len(f.variables) == 0 && f.properties+f.logins == "" }

// selectForImages decides whether to read the variables and mounted files that are meant for
// Kafka's images. It returns them either for reading or as ignored. l has the other sources.
func selectForImages(src Sources, l *loading) (forImages, []Ignored) {
	mode := cmp.Or(strings.TrimSpace(l.settings[VariablesKey].Value), variablesAuto)
	if src.Host == nil || mode == variablesOff {
		return forImages{}, nil
	}
	variables, unread := kafkaVariables(src.Environ)
	given := forImages{variables: variables}
	if len(l.image) > 0 {
		given.properties, given.logins = mounted(src.Host, "server.properties"), mounted(src.Host, "kafka_jaas.conf")
	}
	if given.empty() || mode != variablesAuto {
		return given, unread
	}
	own, _, _ := translate(l.settings, l.image, src.Host) // Load reports the errors
	why, names := "", strings.Fields(given.properties+" "+given.logins)
	switch {
	case src.Host.PredatesVariables(cmp.Or(strings.TrimSpace(own["data"].Value), brokerIndex["data"].Default)):
		why = "an earlier release has created the data directory"
	case len(names) == 0 && !slices.ContainsFunc(given.variables, variable.ofBroker):
		why = "they may be meant for clients"
	default:
		return given, unread
	}
	for _, v := range given.variables {
		if v.name == createTopics {
			unread = append(unread, Ignored{Name: v.name, Place: v.name, Why: createTopicsWhy})
		} else {
			names = append(names, v.name)
		}
	}
	if slices.Sort(names); len(names) > 0 {
		unread = append(unread, Ignored{Name: strings.Join(names, ", "), Place: "environment", Why: why + "; set " + VariablesKey + " to on or off"})
	}
	return forImages{}, unread
}

// ofVariable reports whether the setting comes from a KAFKA_* variable.
func (s Setting) ofVariable() bool { return isVariable(s.Place) }

// isVariable reports whether a Setting.Place names a variable. A place in a file has a colon or a
// dot.
func isVariable(place string) bool {
	return place == clusterID || strings.HasPrefix(place, KafkaPrefix) && !strings.ContainsAny(place, ":. ")
}

// Variable returns the variable of Kafka's images that the setting comes from, or "".
func (i *Ignored) Variable() string {
	if isVariable(i.Place) {
		return i.Place
	}
	return ""
}

// Variables returns the sorted names of the variables of Kafka's images that have taken effect.
func (c *Config) Variables() (names []string) {
	ignored := c.Ignored()
	for _, name := range c.variables {
		if !slices.ContainsFunc(ignored, func(i Ignored) bool { return i.Place == name }) {
			names = append(names, name)
		}
	}
	slices.Sort(names)
	return names
}

// variables reads the variables like the lines of server.properties.
func (l *loading) variables(given forImages, host Host) {
	for _, v := range l.scriptVariables(given, host) {
		switch k, earlier := brokerIndex[v.key], l.settings[v.key]; {
		case k != nil && k.Own: // KAFKA_LOG_LEVEL or KAFKA_DATA mean something else
			l.ignore(v, "not a key of Kafka; chronik's key is "+EnvPrefix+strings.ToUpper(strings.ReplaceAll(v.key, ".", "_")))
			continue
		case commandOutput().MatchString(v.value) && (k != nil && k.NoEffect == "" || isOldAddress(v.key)):
			l.errs = append(l.errs, fmt.Errorf("%s: the node runs no commands: replace %s by its output", v.name, commandOutput().FindString(v.value)))
			continue
		case earlier.ofVariable() && earlier.Value != v.value:
			l.ignore(variable{name: earlier.Place}, "overridden by "+v.name)
		}
		l.property(v.key, v.value, v.name)
	}
}

// commandOutput matches the place for the output of one of commandVariables.
var commandOutput = lazyRegexp(`_\{(HOSTNAME|PORT)_COMMAND\}`)

func (l *loading) ignore(v variable, why string) {
	l.ignored = append(l.ignored, Ignored{Name: v.name, Place: v.name, Why: why})
}

// propertyEscape matches an escape sequence of a properties file, or a line that continues.
var propertyEscape = lazyRegexp(`(?s)\\(u[0-9a-fA-F]{4}|\r?\n[ \t]*|.)`)

// unescaped returns the value that Kafka reads: its images copy a variable to a properties file
// unchanged.
func unescaped(value string) string {
	return propertyEscape().ReplaceAllStringFunc(value, func(escape string) string {
		c := escape[1]
		switch i := strings.IndexByte("tnrf", c); {
		case c == '\r' || c == '\n':
			return ""
		case c == 'u' && len(escape) > 2:
			code, _ := strconv.ParseUint(escape[2:], 16, 16) // matched
			return string(rune(code))
		case i >= 0:
			return "\t\n\r\f"[i : i+1]
		}
		return escape[1:]
	})
}

// EnvImageData is the variable with the default data directory of the container image. A process
// that has it runs in the image.
const EnvImageData = EnvPrefix + "IMAGE_DATA"

// imageVariables are the variables of the Dockerfile, with the keys whose defaults they replace.
var imageVariables = map[string]string{EnvImageData: "data", EnvPrefix + "IMAGE_KAFKA": "kafka", EnvPrefix + "IMAGE_HTTP": "http"}

func imageDefaults(environ []string) map[string]Setting {
	defaults := map[string]Setting{}
	for _, entry := range environ {
		name, value, _ := strings.Cut(entry, "=")
		if key := imageVariables[name]; key != "" && value != "" {
			defaults[key] = Setting{Value: value, Place: name}
		}
	}
	return defaults
}

// volume chooses the data directory in the image. Compose files often name a directory below /tmp,
// which would vanish with the container.
func (t *translator) volume() {
	from := "log.dirs"
	if t.value(from) == "" {
		from = "log.dir"
	}
	dirs := SplitList(t.value(from))
	dir := t.host.Volume(t.image["data"].Value, dirs)
	t.own["data"] = Setting{Value: dir, Place: EnvImageData}
	if len(dirs) > 0 && !slices.Equal(dirs, []string{dir}) {
		t.ignore(from, "the data is in the volume "+dir)
	}
}

// checkEarlierVolume refuses an empty data directory if the image's volume holds data from an
// earlier image. Earlier images ignored the key data in the environment and in files, so after an
// upgrade the node would silently start without its data.
func (t *translator) checkEarlierVolume() {
	volume, dir := t.image["data"].Value, path.Clean(t.value("data"))
	if strings.HasPrefix(t.place("data"), "--") || dir == volume {
		return
	}
	if t.host.PredatesVariables(volume) && t.host.Volume(volume, []string{dir}) == volume {
		t.fail("data", "%s has no data, but %s has that of an earlier image, which ignored this key: "+
			"remove the key, or use --data to start without that data", dir, volume)
	}
}
