package config

import (
	"path"
	"slices"
	"strings"
)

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
