package main

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/commands/fromdebezium"
	"github.com/walferry/walferry/internal/config/input"
)

func fromDebeziumCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "from-debezium FILE",
		Short: "Convert the configuration of a Debezium connector",
		Long: "Write a configuration file that uses the slot and the topics of a Debezium connector, and produces the same records. An existing file " +
			"is not replaced. The tables are external, so walferry never creates or drops them.\n\n" +
			"FILE contains the connector as JSON, as properties or as a Strimzi resource, or the settings of Debezium Server. Use - for standard " +
			"input.\n\n" +
			"Settings without an equivalent are listed. If one of them may change the records, the file is still written, but the exit code is 78. " +
			"Passwords are copied into the file, which only you can read.",
		Example: "  walferry config from-debezium application.properties --name orders\n" +
			"  walferry config from-debezium connector.json --worker worker.properties\n" +
			"  kubectl get kafkaconnect,kafkaconnector -o yaml |\n" +
			"    walferry config from-debezium - --connector orders",
		Args: oneArg,
	})
	const stdin = "standard input"
	var in fromdebezium.Input
	path := newFileFlag(cmd)
	worker := cmd.Flags().String("worker", "", "`file` of the Kafka Connect worker, for its brokers and converters: properties, variables, Compose or Strimzi")
	cmd.Flags().StringVar(&in.Deployment, "name", "", "`name` of the deployment, unique among those that share a Kafka; default: that of the database")
	cmd.Flags().StringVar(&in.Name, "connector", "", "`name` of the connector, if FILE has several")
	cmd.Flags().StringVar(&in.Brokers, "brokers", "", "brokers of Kafka, as `host:port`, with commas between them")
	cmd.RunE = func(_ *cobra.Command, args []string) (err error) {
		if err := checkNameFlag(cmd, in.Deployment); err != nil {
			return err
		}
		if args[0] == "-" && *worker == "-" {
			return &usageError{errors.New("FILE and --worker must not both be standard input")}
		}
		source, read := args[0], func(path string) ([]byte, error) {
			if path == "-" {
				return input.Read(stdin, cmd.InOrStdin())
			}
			return input.ReadFile(path)
		}
		if in.Connector, err = read(source); err == nil && *worker != "" {
			in.Worker, err = read(*worker)
		}
		if err != nil {
			return &configError{err}
		}
		result, err := fromdebezium.Import(in)
		if _, ofWorker := errors.AsType[fromdebezium.WorkerError](err); ofWorker {
			source = *worker
		}
		if source == "-" {
			source = stdin
		}
		if err != nil {
			return &configError{fmt.Errorf("%s: %w", source, err)}
		}
		if err := writeNew(cmd, *path, result.YAML); err != nil {
			return err
		}
		if len(result.Unused) > 0 {
			printf(fitted(cmd.ErrOrStderr()), "not used: %s\n", strings.Join(result.Unused, ", "))
		}
		for _, note := range result.Notes {
			printf(fitted(cmd.ErrOrStderr()), "note: %s\n", note)
		}
		if len(result.Differences) > 0 {
			lines := []error{errors.New("check these before you switch:")} //nolint:revive,staticcheck // the heading of a list
			for _, difference := range result.Differences {
				lines = append(lines, errors.New("  "+difference))
			}
			return &configError{errors.Join(lines...)}
		}
		if *path != "-" {
			printf(fitted(cmd.ErrOrStderr()), "next: compare and switch as docs/guides/debezium.md describes\n")
		}
		return nil
	}
	return cmd
}
