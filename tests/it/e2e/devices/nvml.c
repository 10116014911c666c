/* A stand-in for libnvidia-ml.so.1 with two GPUs. Files in the directory STATE inject faults. */
#include <stdio.h>
#include <unistd.h>

enum { SUCCESS = 0, DRIVER_NOT_LOADED = 9, GPU_IS_LOST = 15 };
struct gpu { unsigned minor; const char *name; unsigned long long mebibytes; };
struct memory { unsigned version; unsigned long long total, reserved, free, used; };
struct pci { char legacy_id[16]; unsigned domain, bus, device, id, subsystem_id; char bus_id[32]; };

static struct gpu gpus[] = {{0, "Fake Small", 4096}, {1, "Fake Large", 16384}};

static int has(const char *path) { return access(path, F_OK) == 0; }

int nvmlInit_v2(void) { return has(STATE "/unloaded") ? DRIVER_NOT_LOADED : SUCCESS; }
int nvmlInitWithFlags(unsigned flags) { return nvmlInit_v2(); }
int nvmlShutdown(void) { return SUCCESS; }
int nvmlSystemGetDriverVersion(char *text, unsigned size) { return snprintf(text, size, "550.54.14") < 0; }

int nvmlDeviceGetCount_v2(unsigned *count) {
  while (has(STATE "/hang")) usleep(10000);
  *count = 2;
  return SUCCESS;
}

int nvmlDeviceGetHandleByIndex_v2(unsigned index, struct gpu **gpu) {
  *gpu = &gpus[index];
  return index == 1 && has(STATE "/lost") ? GPU_IS_LOST : SUCCESS;
}

int nvmlDeviceGetMemoryInfo_v2(struct gpu *gpu, struct memory *memory) {
  memory->total = gpu->mebibytes << 20;
  memory->used = 512 << 20;
  return SUCCESS;
}

int nvmlDeviceGetPciInfo_v3(struct gpu *gpu, struct pci *pci) {
  return snprintf(pci->bus_id, sizeof pci->bus_id, "00000000:0%u:00.0", gpu->minor + 1) < 0;
}

int nvmlDeviceGetUUID(struct gpu *gpu, char *text, unsigned size) { return snprintf(text, size, "GPU-fake-%u", gpu->minor) < 0; }
int nvmlDeviceGetName(struct gpu *gpu, char *text, unsigned size) { return snprintf(text, size, "%s", gpu->name) < 0; }
int nvmlDeviceGetMinorNumber(struct gpu *gpu, unsigned *minor) { *minor = gpu->minor; return SUCCESS; }
int nvmlDeviceGetPowerUsage(struct gpu *gpu, unsigned *milliwatts) { *milliwatts = 30000; return SUCCESS; }
int nvmlDeviceGetPowerManagementLimit(struct gpu *gpu, unsigned *milliwatts) { *milliwatts = 70000; return SUCCESS; }
int nvmlDeviceGetTemperature(struct gpu *gpu, int sensor, unsigned *celsius) { *celsius = 45; return SUCCESS; }
int nvmlDeviceGetUtilizationRates(struct gpu *gpu, unsigned rates[2]) { rates[0] = 37; rates[1] = 12; return SUCCESS; }
