//! Reconstructs a service's networks, names, ports and Traefik labels.

use serde_json::{Value, json};
use stead_model::Port;
use stead_model::container::{EXPOSE_META, NAME_META};
use stead_model::isolation::INTERNAL_META;
use stead_model::port_binding::Binding;
use stead_model::project::{NETWORKS_META, default_network};

use super::{Service, entries, list, literal, other, set, text, words};
use crate::convert::PublicPort;

impl<'a> Service<'a, '_> {
    pub(super) fn network(&mut self) {
        let (group, joined) = (self.group, self.group_meta(NETWORKS_META));
        let mode = group.networks.first().map_or("", |network| &network.mode);
        let aliases = self.aliases();
        if !self.is_owner() {
            self.set("network_mode", format!("service:{}", group.name));
        } else if mode != "bridge" || joined == "bridge" {
            self.set("network_mode", mode);
        } else if !(joined.is_empty() && aliases.is_empty()) {
            let default = default_network(&self.job.id);
            for name in words(if joined.is_empty() { &default } else { joined }) {
                let key = self.declare("networks", name);
                let is_internal = self.group_meta(INTERNAL_META) == "true";
                set(&mut self.file["networks"][&key], "internal", is_internal);
                set(&mut self.keys["networks"][&key], "aliases", aliases.clone());
            }
        }
        self.set("expose", words(self.meta(EXPOSE_META)).collect::<Vec<_>>());
        for label in list(self.config("ports")).iter().filter_map(Value::as_str) {
            self.publish(label);
        }
        // With Docker's socket in the project, the container has the original labels.
        if !entries(self.config("labels")).any(|(key, _)| key.starts_with("traefik.")) {
            for service in &group.services {
                self.traefik_labels(service);
            }
        }
    }

    /// Sets `container_name`, and returns the names that no other key gives the service.
    fn aliases(&mut self) -> Vec<&'a str> {
        let mut names: Vec<&str> =
            list(self.config("network_aliases")).iter().skip(1).map(text).collect();
        let (mut container, hostname) = (self.meta(NAME_META), text(self.config("hostname")));
        // In a job of 0.2.0, only its position among the aliases reveals the container's name.
        if container.is_empty() && (names.get(1) == Some(&hostname) || !self.is_owner()) {
            container = names.first().copied().unwrap_or_default();
        }
        self.set("container_name", container);
        names.retain(|name| *name != container && *name != hostname);
        names
    }

    /// Returns the port with this label, and its number in the container.
    fn port(&self, label: &str) -> Option<(&'a Port, i64)> {
        let network = self.group.networks.first()?;
        let mut all = network.reserved_ports.iter().chain(&network.dynamic_ports);
        let port = all.find(|port| port.label == label)?;
        Some((port, other(port.to, 0).or_else(|| other(port.value, -1))?))
    }

    fn publish(&mut self, label: &str) {
        let Some((port, target)) = self.port(label) else { return };
        let Some(binding) = Binding::of(label) else {
            // The port of a route.
            if self.meta(EXPOSE_META).is_empty() {
                self.push("expose", target.to_string());
            }
            return;
        };
        let (mut entry, host) = (json!({ "target": target }), other(port.value, 0));
        set(&mut entry, "published", host.map(|it| it.to_string()));
        set(&mut entry, "published", binding.range.map(|(first, last)| format!("{first}-{last}")));
        set(&mut entry, "protocol", binding.is_udp.then_some("udp"));
        let number = host.or_else(|| binding.range.map(|it| it.0.into())).unwrap_or(target);
        let mut options =
            self.definition.public.iter().filter_map(|it| it.parse::<PublicPort>().ok());
        let has_option =
            options.any(|it| u16::try_from(number).is_ok_and(|port| it.matches(self.name, port)));
        match port.host_network.as_str() {
            "loopback" => set(&mut entry, "host_ip", "127.0.0.1"),
            // The address of Docker's bridge stands for all private ones.
            "private" => set(&mut entry, "host_ip", "172.17.0.1"),
            "public" => set(&mut entry, "x-stead-public", !has_option),
            _ => {}
        }
        set(&mut entry, "host_ip", binding.address.map(|it| it.to_string()));
        self.push("ports", entry);
    }

    fn traefik_labels(&mut self, service: &stead_model::Service) {
        let is_own = list(self.config("ports")).iter().any(|it| *it == service.port_label);
        let Some((_, port)) = self.port(&service.port_label).filter(|_| is_own) else { return };
        for (key, value) in service.tags.iter().filter_map(|it| it.split_once('=')) {
            let parts: Vec<&str> = key.split('.').collect();
            if let ["traefik", protocol, "services", name, ..] = parts[..] {
                let key = format!("traefik.{protocol}.services.{name}.loadbalancer.server.port");
                self.keys["labels"][key] = port.to_string().into();
            }
            if key == "ingress.login" {
                self.set(crate::catalog::LOGIN_KEY, value);
            } else if key != "ingress" && self.keys["labels"][key] != "true" {
                // A port without routers has `traefik.enable=false`, which must not disable the others.
                self.keys["labels"][key] = literal(value).into();
            }
        }
    }
}
