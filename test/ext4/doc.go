// Package ext4 provides a real file system whose power can be cut: ext4 in a loop-mounted image,
// shut down with EXT4_IOC_SHUTDOWN, which prevents all further writes. It needs root and loop
// devices and skips the test without them.
package ext4
