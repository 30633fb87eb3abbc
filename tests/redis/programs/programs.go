// The plain client and the cluster client of go-redis. main.py describes the environment.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"syscall"
	"time"

	"github.com/redis/go-redis/v9"
)

var ctx = context.Background()

func expect(wanted string, got ...any) {
	if fmt.Sprintln(got...) != wanted+"\n" {
		log.Panicf("expected %s, but got %v", wanted, got)
	}
}

func commands(client redis.UniversalClient, key string) {
	for number, pipeline := range []redis.Pipeliner{client.Pipeline(), client.TxPipeline()} {
		pipeline.ZIncrBy(ctx, key, 1, "a")
		members := pipeline.ZRangeWithScores(ctx, key, 0, -1)
		_, err := pipeline.Exec(ctx)
		expect(fmt.Sprintf("[{%d a}] <nil>", number+1), members.Val(), err)
	}
	script := redis.NewScript("return redis.call('ZINCRBY', KEYS[1], ARGV[1], 'a')")
	score, err := script.Run(ctx, client, []string{key}, 0.5).Result()
	expect("2.5 <nil>", score, err)
	expect("redis: nil", client.Get(ctx, "missing").Err())
}

func main() {
	var cluster *redis.ClusterClient
	for _, protocol := range []int{2, 3} {
		seeds := []string{"127.0.0.1:" + os.Getenv("CLUSTER_PORT")}
		cluster = redis.NewClusterClient(&redis.ClusterOptions{Addrs: seeds, Protocol: protocol})
		client := redis.NewClient(&redis.Options{Addr: "127.0.0.1:" + os.Getenv("PORT"), Protocol: protocol})
		commands(client, fmt.Sprint("plain", protocol))
		commands(cluster, fmt.Sprint("cluster", protocol))
	}
	if pid, err := strconv.Atoi(os.Getenv("NODE_PID")); err == nil {
		expect("<nil>", syscall.Kill(pid, syscall.SIGKILL))
		for number := range 20 {
			// main.py ends a program that tries for too long.
			for cluster.Set(ctx, fmt.Sprint("after:", number), 1, 0).Err() != nil {
				time.Sleep(500 * time.Millisecond)
			}
		}
	}
}
