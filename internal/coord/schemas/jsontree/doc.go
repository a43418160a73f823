// Package jsontree reads JSON into a [jsonscan.Tree] within the registry's limits, and writes it as
// Jackson, the JSON library of Confluent's registry, does. A schema's GUID is a hash of its text,
// so both registries must write the same bytes.
package jsontree
