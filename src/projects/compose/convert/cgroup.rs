//! Converts the limits of swap, block I/O and devices.

use super::Context;
use super::hcl::{Block, Value};
use super::values::config_text;
use crate::project::{Key, Service};

pub(super) fn convert(cx: &mut Context<'_>, service: &Service, config: &mut Block) {
    swap(cx, service, config);
    config.push(block_io(service.key("blkio_config")));
    let rules = service.key("device_cgroup_rules").texts();
    config.list("device_cgroup_rules", rules.iter().map(|rule| config_text(rule.as_str())));
}

fn swap(cx: &mut Context<'_>, service: &Service, config: &mut Block) {
    let (total, memory) = (service.key("memswap_limit"), service.resources.memory_limit);
    if total.int::<u64>().is_some_and(|it| it > 0 && memory.is_none_or(|memory| it < memory)) {
        let message = "`memswap_limit` is ignored: it limits the sum of memory and swap";
        cx.warn(&total.location(), message, "set a `mem_limit` that is not larger");
    } else {
        // A limit that allows no swap is the default.
        let allows_swap = |bytes: &i64| *bytes < 0 || (*bytes > 0 && total.int() != memory);
        config.set_some("memswap_limit", total.int::<i64>().filter(allows_swap));
    }
    let swappiness = service.key("mem_swappiness").int::<u64>();
    config.set_some("mem_swappiness", swappiness.filter(|value| *value > 0));
}

fn block_io(limits: Key<'_>) -> Block {
    let mut block = Block::new("blkio");
    block.set_some("weight", limits.get("weight").int::<u64>());
    for (name, devices) in limits.entries() {
        let field = if name == "weight_device" { "weight" } else { "rate" };
        let entry = |item: Key<'_>| {
            Some((item.get("path").string()?, Value::from(item.get(field).int::<u64>()?)))
        };
        let entries = devices.items().filter_map(entry).collect();
        block.push(Block::map(name.trim_start_matches("device_"), entries));
    }
    block
}
