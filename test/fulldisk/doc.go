// Package fulldisk fills the disk of a real node, on ext4 and XFS in small loop-mounted images, and
// frees it with each remedy of the manual. One test keeps a cluster with unequal disks going by
// early deletion. The simulation does the same with more faults, but cannot show what a real file
// system still permits without a free block. The tests need root and loop devices, and are skipped
// without them.
package fulldisk
