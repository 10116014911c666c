/* A stand-in for nvidia-smi: loads NVML by its soname, and prints the driver's version. */
#include <dlfcn.h>
#include <stdio.h>

int main(void) {
  char version[80];
  void *library = dlopen("libnvidia-ml.so.1", RTLD_NOW);
  if (!library) return puts(dlerror()), 1;
  int (*get_version)(char *, unsigned) = dlsym(library, "nvmlSystemGetDriverVersion");
  get_version(version, sizeof version);
  printf("driver %s\n", version);
  return 0;
}
