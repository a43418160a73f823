package kafkaapi

import (
	"fmt"
	"path/filepath"

	"chronik/internal/base/config"
)

// cordoned reports whether this node gets no new replicas (KIP-1066).
func (h *Handlers) cordoned() bool { return h.Store.Image().Cordoned(h.NodeID) }

// checkCordonedDirs checks the paths in a broker's cordoned.log.dirs. Only that broker knows its
// data directory.
func (h *Handlers) checkCordonedDirs(broker, value string) error {
	for _, dir := range config.SplitList(value) {
		switch {
		case dir == "*":
		case broker != h.thisBroker().Name:
			return fmt.Errorf("broker %d cannot check the path %s: use *, or send the request to broker %s", h.NodeID, dir, broker)
		case filepath.Clean(dir) != h.dataDir():
			return fmt.Errorf("%s is not the data directory: want %s or *", dir, h.dataDir())
		}
	}
	return nil
}
