// Package backup implements `chronik backup`: it turns the backup of all topics on and off, and
// shows how far each topic is in the bucket.
package backup
