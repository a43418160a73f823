// This program starts the Kafka module with the image of its argument, as docker_modules_test.go
// describes.
package main
