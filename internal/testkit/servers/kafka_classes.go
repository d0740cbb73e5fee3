package servers

import (
	"context"
	"errors"
	"os"
	"path/filepath"
)

// A broker spends half of its start on loading and verifying classes. With an archive for class data sharing, the JVM maps them instead.
// It lies in Kafka's directory, so fetch.sh removes it together with the jars.
const (
	archiveDir  = "classes"
	archiveFile = "kafka.jsa"
)

// ArchiveKafkaClasses writes that archive, unless it is there. For that it starts and stops a broker.
func ArchiveKafkaClasses(ctx context.Context) error {
	home, err := fetched()
	if err != nil {
		return err
	}
	_, err = filledIn(filepath.Join(home, "kafka"), archiveDir, nil, func(dir string) error {
		archive := filepath.Join(dir, archiveFile)
		broker, err := Kafka(ctx, KafkaOptions{archiveAtExit: archive})
		if err != nil {
			return err
		}
		if err := errors.Join(broker.Stop(), broker.Close()); err != nil {
			return err
		}
		_, err = os.Stat(archive)
		return err
	})
	return err
}

// sharedClasses returns the JVM's options for the archive, or none if there is no archive.
// A JVM of another version ignores it, and must not say so in the output of a tool.
func sharedClasses(home string) []string {
	archive := filepath.Join(home, "kafka", archiveDir, archiveFile)
	if _, err := os.Stat(archive); err != nil {
		return nil
	}
	return []string{"-XX:SharedArchiveFile=" + archive, "-Xlog:cds*=off"}
}
