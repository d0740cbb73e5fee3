package main

import (
	"encoding/hex"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/config"
)

// keyFlag adds --key to cmd. The returned function gives the key of a record in a database, or nil without the flag. An argument cannot have
// every byte, so a key from the bytes of a bytea may be written as Postgres prints it.
func keyFlag(cmd *command, usage string) func(config.Database) []byte {
	text := cmd.Flags().String("key", "", usage+`; a binary key is written as \x and hex digits`)
	return func(db config.Database) []byte {
		if !cmd.Flags().Changed("key") {
			return nil
		}
		digits, isHex := strings.CutPrefix(*text, `\x`)
		if key, err := hex.DecodeString(digits); isHex && err == nil && slices.ContainsFunc(db.Sources(), (*config.Routing).KeyIsBytes) {
			return key
		}
		return []byte(*text)
	}
}
