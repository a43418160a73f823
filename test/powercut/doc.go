// Package powercut cuts the power of a real node whose data is on ext4 in a loop-mounted image,
// shut down with EXT4_IOC_SHUTDOWN. Unlike kill -9, which keeps the page cache, this shows missing
// fsyncs. The tests need root and loop devices and are skipped without them.
package powercut
