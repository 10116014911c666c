// A small executable with the commands that the release scripts call. `setup` prints its arguments.
#include <stdio.h>
#include <string.h>
#include <unistd.h>

int main(int argc, char **argv) {
    if (argc < 2) return 2;
    if (strcmp(argv[1], "version") == 0) return puts("stead v" VERSION) < 0;
    if (strcmp(argv[1], "completion") == 0) return puts("# completion") < 0;
    if (strcmp(argv[1], "man-pages") == 0) return chdir(argv[2]) != 0 || !fopen("stead.1", "w");
    printf("ran");
    for (int i = 1; i < argc; i++) printf(" <%s>", argv[i]);
    puts(isatty(0) ? " on a terminal" : "");
    return strcmp(argv[argc - 1], "-fail") == 0 ? 7 : 0;
}
