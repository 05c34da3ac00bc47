// The benchmark's program for clientv3. bench/src/clients/worker.rs describes its modes.
package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	clientv3 "go.etcd.io/etcd/client/v3"
)

const key = "key"

var value = strings.Repeat("v", 256)

func main() {
	mode, tasks := os.Args[1], must(strconv.Atoi(os.Args[3]))
	config := clientv3.Config{Endpoints: strings.Split(os.Args[2], ",")}
	for mode == "commands" {
		client := must(clientv3.New(config))
		report(call(client, true))
		client.Close()
	}
	client := must(clientv3.New(config))
	if mode == "follow" {
		go printEvents(client)
		go printRenewals(client)
	}
	var group sync.WaitGroup
	var calls atomic.Int64
	for range tasks {
		group.Go(func() {
			for mode != "get" && mode != "put" {
				report(call(client, mode == "writes"))
			}
			for began := time.Now(); time.Since(began) < time.Second; calls.Add(1) {
				must(call(client, mode == "put"))
			}
		})
	}
	group.Wait()
	fmt.Println("calls", calls.Load())
	time.Sleep(time.Hour)
}

func call(client *clientv3.Client, isPut bool) (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
	defer cancel()
	if isPut {
		return client.Put(ctx, key, value)
	}
	return client.Get(ctx, key)
}

func report(_ any, err error) {
	if err == nil {
		fmt.Println("answered")
	} else {
		fmt.Println("failed")
	}
	time.Sleep(5 * time.Millisecond)
}

func printEvents(client *clientv3.Client) {
	for response := range client.Watch(context.Background(), key) {
		for range response.Events {
			fmt.Println("event")
		}
	}
}

func printRenewals(client *clientv3.Client) {
	lease := must(client.Grant(context.Background(), 6))
	for range must(client.KeepAlive(context.Background(), lease.ID)) {
		fmt.Println("renewal")
	}
}

func must[T any](result T, err error) T {
	if err != nil {
		panic(err)
	}
	return result
}
