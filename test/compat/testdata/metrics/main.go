// Prints the name and the labels of each metric of a bridge.
package main

import (
	"fmt"
	"regexp"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/bridge"
)

type printer struct{ prometheus.Registerer }

func (printer) MustRegister(all ...prometheus.Collector) {
	descriptions := make(chan *prometheus.Desc)
	go func() {
		for _, c := range all {
			c.Describe(descriptions)
		}
		close(descriptions)
	}()
	help := regexp.MustCompile(`help: .*constLabels`)
	for d := range descriptions {
		fmt.Println(help.ReplaceAllString(d.String(), "constLabels"))
	}
}

func main() { bridge.NewMetrics(printer{}, "v", "c") }
