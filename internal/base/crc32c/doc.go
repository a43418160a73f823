// Package crc32c computes the checksum of all formats: CRC-32 with Castagnoli's polynomial.
package crc32c
