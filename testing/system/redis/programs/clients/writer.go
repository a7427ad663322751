// Adds numbers to a set by go-redis, and prints those that were acknowledged.
package main

import (
	"fmt"
	"os"
	"time"

	"gopkg.in/redis.v5"
)

func main() {
	var sentinels []string
	for _, host := range os.Args[2:] {
		sentinels = append(sentinels, host+":26379")
	}
	client := redis.NewFailoverClient(&redis.FailoverOptions{
		MasterName:    "mymaster",
		SentinelAddrs: sentinels,
		Password:      "data",
		DialTimeout:   250 * time.Millisecond,
		ReadTimeout:   time.Second,
	})
	for number := 0; ; number++ {
		if err := client.SAdd(os.Args[1], number).Err(); err != nil {
			fmt.Fprintln(os.Stderr, err)
		} else {
			fmt.Println(number)
		}
		time.Sleep(10 * time.Millisecond)
	}
}
