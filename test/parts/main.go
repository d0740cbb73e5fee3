// Command parts runs the parts of the tests that parts.yaml defines. `make test` and `make test-all` call it, with the Makefile's flags for Go.
//
//	go run ./test/parts [-run regexp] [-flags words] [-jobs n] [-v] [-record] PART...
//	go run ./test/parts -list [PART...]
//	go run ./test/parts -names PART...
//
// A level stands for all of its parts. One queue runs the folders of all chosen parts, the longest first.
// The command prints the wall and CPU time of each folder and the output of each test that fails,
// and ends with "N passed, N failed". The whole output is kept in .cache/logs.
package main

import (
	"context"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/signal"
	"runtime"
	"syscall"

	"github.com/walferry/walferry/internal/testkit/repo"
)

func main() {
	log.SetFlags(0)
	log.SetPrefix("parts: ")
	list := flag.Bool("list", false, "list the parts, and run nothing")
	names := flag.Bool("names", false, "print the name of each part on a line, and run nothing")
	r := runner{out: os.Stdout, make: "make"}
	flag.StringVar(&r.only, "run", "", "run only those of a part's tests or benchmarks that match this `regexp`")
	flag.StringVar(&r.flags, "flags", "", "more flags of go test or of the tests")
	flag.IntVar(&r.jobs, "jobs", usualJobs(), "how many folders are tested at once")
	flag.BoolVar(&r.verbose, "v", false, "print the output of all tests")
	flag.BoolVar(&r.record, "record", false, "write the times of the jobs to "+timesFile)
	flag.Parse()
	if r.record && r.only != "" {
		log.Fatal("-record needs whole folders, so it does not work with -run")
	}
	if r.jobs < 1 {
		log.Fatal("-jobs must be at least 1")
	}

	root, err := repo.Root()
	if err != nil {
		log.Fatal(err)
	}
	r.root = root
	all, err := readParts(root)
	if err != nil {
		log.Fatal(err)
	}
	parts := all
	if flag.NArg() > 0 || !*list {
		parts, err = choose(all, flag.Args())
		if err != nil {
			log.Fatal(err)
		}
	}

	switch {
	case *list:
		printList(os.Stdout, parts)
	case *names:
		printNames(os.Stdout, parts)
	default:
		ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM) //nolint:forbidigo // a command owns the first context
		passed, err := r.runParts(ctx, all, parts)
		stop()
		if err != nil {
			log.Fatal(err)
		}
		if !passed {
			os.Exit(1)
		}
	}
}

// usualJobs is more than the number of cores, because tests often wait for a timer.
// Its limit is for memory: a job may run several servers of Kafka.
func usualJobs() int { return min(runtime.GOMAXPROCS(0)+2, 8) }

func printList(out io.Writer, parts []part) {
	for _, p := range parts {
		_, _ = fmt.Fprintf(out, "%-21s %-11s %s\n", p.Name, p.Level, p.About)
	}
}

func printNames(out io.Writer, parts []part) {
	for _, p := range parts {
		_, _ = fmt.Fprintln(out, p.Name)
	}
}
