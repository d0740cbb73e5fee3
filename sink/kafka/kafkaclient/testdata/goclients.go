// Command goclients records the partitions that Sarama and kafka-go choose for keys. Copy it to an empty folder, and run:
//
//	go mod init goclients
//	go get github.com/IBM/sarama@v1.62.0 github.com/segmentio/kafka-go@v0.4.51
//	go run . > goclients.txt
package main

import (
	"fmt"
	"log"

	"github.com/IBM/sarama"
	"github.com/segmentio/kafka-go"
)

func main() {
	fmt.Println("# Written by goclients.go with Sarama's default partitioner and kafka-go's Hash.")
	fmt.Println("partitioner key 1 2 3 7 12 50")
	record("sarama", bySarama)
	record("kafka-go", byKafkaGo)
}

func record(name string, choose func(key string, partitions int) int) {
	keys := []string{"", "\x00", "\xff\xfe\x80", "größe-日本", "a", "ab", "abc", "abcd", "6af613b6-569c-5c22-9c37-2ed93f31d3af"}
	keys = append(keys, "I8KPoca", "ZyesMca", "nD79vca") // their hashes are the lowest int32, -1, and the highest int32
	for i := range 12 {
		keys = append(keys, fmt.Sprint("order-", i))
	}
	for _, key := range keys {
		fmt.Printf("%s x%x", name, key)
		for _, partitions := range []int{1, 2, 3, 7, 12, 50} {
			fmt.Print(" ", choose(key, partitions))
		}
		fmt.Println()
	}
}

func bySarama(key string, partitions int) int {
	partitioner := sarama.NewConfig().Producer.Partitioner("topic")
	chosen, err := partitioner.Partition(&sarama.ProducerMessage{Key: sarama.StringEncoder(key)}, int32(partitions))
	if err != nil {
		log.Fatal(err)
	}
	return int(chosen)
}

func byKafkaGo(key string, partitions int) int {
	var numbers []int
	for i := range partitions {
		numbers = append(numbers, i)
	}
	return new(kafka.Hash).Balance(kafka.Message{Key: []byte(key)}, numbers...)
}
