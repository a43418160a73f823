package broker

import (
	"fmt"
	"path"

	"chronik/internal/base/compat"
	"chronik/internal/cluster/controller"
	"chronik/internal/storage/store"
)

// checkWALDir makes the checks of wal.dir that the store cannot make, before it moves the WAL.
func (b *Broker) checkWALDir() error {
	dir := b.cfg.WALDir
	if dir == "" {
		return nil
	}
	if _, err := b.deps.FS.Stat(path.Join(dir, store.WALOwnerName)); err == nil {
		return nil // the WAL is already there, or the store refuses the directory
	}
	if b.deps.Unmounted != nil {
		if point := b.deps.Unmounted(dir); point != "" {
			return fmt.Errorf("no disk is mounted on %s, where /etc/fstab or a mount unit expects one, "+
				"and wal.dir=%s has no WAL: mount the disk and start again", point, dir)
		}
	}
	// The WAL would move before the level is raised, and an older release would not find it.
	// Damaged metadata are reported when the controller opens them.
	if known, err := controller.Inspect(b.deps.FS, b.metadataDir()); err == nil && !known.Image.Has(compat.WALDir) {
		return fmt.Errorf("wal.dir needs cluster level %d, and this node's data is at level %d: "+
			"start it once without the setting, which raises the level", compat.WALDir.Level, known.Image.Level())
	}
	return nil
}
