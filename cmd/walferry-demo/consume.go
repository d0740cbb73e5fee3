package main

import (
	"context"
	"errors"

	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/testkit/demo"
)

func consumeCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use:   "consume",
		Short: "Print the records of topics, from the first one on, until stopped",
		Long: "Print the records of topics, from the first one on, until stopped.\n\n" +
			"With --nats it reads the stream that takes outbox.event.>. With --rabbitmq it binds a durable\n" +
			"queue to outbox.event.# at the exchange walferry, and takes the messages out of it.",
		Example: "  walferry-demo consume --kafka 127.0.0.1:9092 --topics '^outbox\\.event\\.order$'\n" +
			"  walferry-demo consume --nats nats://127.0.0.1:4222",
		Args: noArgs,
	}
	brokers := cmd.Flags().StringSlice(kafka, nil, "seed brokers, `host:port,...`")
	natsURL := cmd.Flags().String(nats, "", "`URL` of a NATS server")
	rabbitURL := cmd.Flags().String(rabbitMQ, "", "`URL` of a RabbitMQ server")
	topics := cmd.Flags().String("topics", `^outbox\.event\.`, "with --kafka: `regex` of topic names; topics may be created later")
	cmd.RunE = func(cmd *cobra.Command, _ []string) (err error) {
		ctx := cmd.Context()
		var reader demo.Reader
		switch {
		case min(len(*brokers), 1)+min(len(*natsURL), 1)+min(len(*rabbitURL), 1) != 1:
			return &usageError{errors.New("one of --kafka, --nats and --rabbitmq is required")}
		case len(*brokers) > 0:
			reader, err = demo.ReadKafkaTopics(*brokers, *topics)
		case cmd.Flags().Changed("topics"):
			return &usageError{errors.New("--topics needs --kafka")}
		case *natsURL != "":
			reader, err = demo.ReadNATS(ctx, *natsURL, "outbox.event.>")
		default:
			reader, err = demo.ReadRabbitMQ(*rabbitURL, "outbox.event.#")
		}
		if err == nil {
			err = consume(ctx, reader)
		}
		return stopped(ctx, err)
	}
	return cmd
}

func consume(ctx context.Context, reader demo.Reader) error {
	defer reader.Close()
	scr := newScreen()
	for {
		records, err := reader.Read(ctx)
		for _, r := range records {
			scr.say("%s", r)
		}
		if err != nil {
			return err
		}
	}
}
