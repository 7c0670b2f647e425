/* Test client that uses hiredis. See the library type in clients_test.go for
 * what it must do. */
#include <hiredis/hiredis.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

int main(int argc, char **argv) {
    for (int i = 0; i < 20; i++) {
        redisContext *client = redisConnect(argv[1], atoi(argv[argc - 1]));
        if (client == NULL || client->err) return 1;
        char key[32];
        snprintf(key, sizeof key, "hiredis-%d", i);
        redisReply *set = redisCommand(client, "SET %s %s", key, key);
        redisReply *get = redisCommand(client, "GET %s", key);
        if (set == NULL || get == NULL || get->str == NULL || strcmp(get->str, key) != 0) return 1;
    }
    printf("%d.%d.%d\n", HIREDIS_MAJOR, HIREDIS_MINOR, HIREDIS_PATCH);
    fflush(stdout);
    getchar();
    return 0;
}
