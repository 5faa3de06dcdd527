//! `config`: prints a cluster's configuration as sorted `name = value` lines.
//!
//! Values that differ between any two clusters are left out: ids, keys, approvers and the dates of
//! approvals. TOML settings are printed without knowing their keys, so new ones appear too.

use std::collections::{BTreeMap, BTreeSet};

use domain::access::policy::Policy;
use futures::future::join_all;
use proto::admin::v1::GetMigrationRequest;
use proto::operator::v1::{
    GetCalendarRequest, GetCanariesRequest, GetPolicyRequest, GetStatusResponse, GrantState,
    ListApplicationsRequest, ListNodesRequest, ListNodesResponse, ListRegistrationsRequest,
};
use server::convert;
use toml::{Table, Value};

use crate::args::Connection;
use crate::commands::access::{caller, script};
use crate::commands::directory::method;
use crate::exit::{Exit, Failure};
use crate::operator::{Operator, read_response, slot};
use crate::profile::Profile;
use crate::render::Output;
use crate::render::refusal::malformed;

/// Prints the configuration.
///
/// # Errors
/// The failure, with its exit code. If only some nodes' settings are missing, the rest is printed.
pub async fn run(flags: &Connection, output: Output) -> Result<(), Failure> {
    let node = Operator::connect(flags).await?;
    let status = node.status().await?;
    let mut listing = Listing::default();
    listing.set(
        "cluster.server_name",
        Profile::read(&flags.profile)?.file().server_name.as_str(),
    );
    listing.add_status(&status)?;
    listing.add_policy(&node).await?;
    listing.add_calendar(&node).await?;
    listing.add_callers(&node).await?;
    listing.add_logins(&node).await?;
    let mut missing = listing.add_nodes(&node, flags).await?;
    // Unlike the settings above, these need a leader on the main line.
    if let Err(failure) = listing.add_retention(&node).await {
        missing.push(listing.unknown("retention", &failure));
    }
    match has_canaries(flags).await {
        Ok(enabled) => listing.set("cluster.canaries", enabled),
        Err(failure) => missing.push(listing.unknown("cluster.canaries", &failure)),
    }
    output.data(&listing.0, || {
        let lines = listing
            .0
            .iter()
            .map(|(name, value)| format!("{name} = {value}"));
        lines.collect::<Vec<_>>().join("\n")
    })?;
    if missing.is_empty() {
        return Ok(());
    }
    let what = format!(
        "the configuration is incomplete:\n  {}",
        missing.join("\n  ")
    );
    Err(Failure::new(Exit::Loss, what).next("tidemark status"))
}

/// Settings by their dotted names. Values are JSON, which keeps each on one line.
#[derive(Default)]
struct Listing(BTreeMap<String, serde_json::Value>);

impl Listing {
    /// Adds a value, or each value inside a table or a list of tables.
    fn set(&mut self, name: &str, value: impl Into<Value>) {
        match value.into() {
            Value::Table(table) => {
                for (key, value) in table {
                    self.set(&format!("{name}.{key}"), value);
                }
            }
            Value::Array(items) if items.iter().any(Value::is_table) => {
                for (label, item) in labels(&items).into_iter().zip(items) {
                    self.set(&format!("{name}.{label}"), item);
                }
            }
            value @ (Value::Array(_)
            | Value::String(_)
            | Value::Integer(_)
            | Value::Float(_)
            | Value::Boolean(_)
            | Value::Datetime(_)) => {
                self.0.insert(name.to_owned(), to_json(&value));
            }
        }
    }

    fn add_status(&mut self, status: &GetStatusResponse) -> Result<(), Failure> {
        self.set("cluster.rules_version", status.rules_version);
        self.set("cluster.simulated_clock", status.simulated_clock);
        if let Some(witness) = &status.witness
            && let Some(settings) = &witness.settings
        {
            let settings =
                convert::witness::read_settings(settings).map_err(|_| malformed("witness"))?;
            self.set("witness.address", settings.address);
            self.set("witness.mode", settings.mode.name());
            self.set("witness.unattended", settings.unattended);
            self.set("witness.protects_drills", settings.protects_drills);
            self.set(
                "witness.standing_order",
                !witness.standing_order_signers.is_empty(),
            );
        }
        Ok(())
    }

    async fn add_policy(&mut self, node: &Operator) -> Result<(), Failure> {
        let request = node.request(GetPolicyRequest {}, None);
        let text = read_response(node.policy().get_policy(request).await)?.policy_toml;
        let mut policy = parse(&text, "policy")?;
        let preset = Value::try_from(Policy::for_new_cluster().institution());
        let preset = preset.map_err(|error| Failure::internal(error.to_string()))?;
        self.set(
            "institution",
            policy.remove("institution").unwrap_or(preset),
        );
        self.set("policy", policy);
        Ok(())
    }

    async fn add_retention(&mut self, node: &Operator) -> Result<(), Failure> {
        let request = node.request(proto::audit::v1::GetRetentionRequest {}, None);
        let found = read_response(node.retention().get_retention(request).await)?;
        let settings = found.settings.unwrap_or_default();
        self.set(
            "retention.days",
            settings
                .days
                .map_or_else(|| "unlimited".into(), Value::from),
        );
        self.set("retention.backups", settings.backup_count);
        self.set("retention.legal_hold", found.hold_sequence.is_some());
        Ok(())
    }

    async fn add_calendar(&mut self, node: &Operator) -> Result<(), Failure> {
        let request = node.request(GetCalendarRequest {}, None);
        let calendar = read_response(node.calendar().get_calendar(request).await)?;
        self.set("calendar", parse(&calendar.timetable_toml, "timetable")?);
        self.set("calendar.zone", calendar.zone);
        self.set("calendar.always_open", calendar.always_open);
        for day in calendar.holidays {
            self.set(&format!("calendar.holiday.{day}"), true);
        }
        Ok(())
    }

    async fn add_callers(&mut self, node: &Operator) -> Result<(), Failure> {
        let live = ListRegistrationsRequest {
            omit_retired: true,
            ..Default::default()
        };
        for known in caller::all(node, live).await?.0 {
            let name = format!("caller.{}", known.caller);
            self.set(&format!("{name}.state"), state(&known.holds));
            if !known.portals.is_empty() {
                self.set(&format!("{name}.portals"), caller::portals(&known));
            }
            if known.drill {
                self.set(&format!("{name}.drill"), true);
            }
            if known.limited {
                self.set(&format!("{name}.limited"), true);
            }
        }
        // A renewed grant overlaps the old one, so each permission is listed once.
        for grant in script::all(node, None).await? {
            let is_valid = matches!(grant.state(), GrantState::Coming | GrantState::Open)
                && grant.holds.is_empty()
                && !grant.plan_differs;
            let Some(terms) = grant.terms.filter(|_| is_valid) else {
                continue;
            };
            let name = match terms.session.as_str() {
                "" => format!("grant.{}", terms.script),
                session => format!("grant.{}.session.{session}", terms.script),
            };
            for act in terms.acts() {
                self.set(&format!("{name}.{}", script::word(act)), true);
            }
            for participant in &terms.participants {
                self.set(&format!("{name}.participant.{participant}"), true);
            }
        }
        Ok(())
    }

    async fn add_logins(&mut self, node: &Operator) -> Result<(), Failure> {
        let request = node.request(ListApplicationsRequest {}, None);
        for known in
            read_response(node.application().list_applications(request).await)?.applications
        {
            let settings = convert::application::read_settings(&known.settings.unwrap_or_default());
            let settings = settings.map_err(|_| malformed("application settings"))?;
            let name = format!("application.{}", settings.id);
            for (key, value) in settings.arguments() {
                self.set(
                    &format!("{name}.{}", key.to_lowercase().replace([' ', '-'], "_")),
                    value,
                );
            }
            let retired = known.retire_time.map(|_| "client retired");
            self.set(
                &format!("{name}.state"),
                retired.unwrap_or(state(&known.holds)),
            );
        }
        let request = node.request(GetMigrationRequest {}, None);
        let migration = read_response(node.readiness().get_migration(request).await)?;
        let switches = migration.method_switches.iter().map(method::switch);
        self.set("methods.switches", switches.collect::<Vec<_>>());
        if let Some(go_live) = migration.go_live {
            self.set("methods.go_live.date", go_live.date);
            self.set("methods.go_live.approval", go_live.approval);
        }
        Ok(())
    }

    /// Adds every node and its `node.toml`. Returns the cause for each part that is missing.
    async fn add_nodes(
        &mut self,
        node: &Operator,
        flags: &Connection,
    ) -> Result<Vec<String>, Failure> {
        let members = list_nodes(node).await?;
        self.set("cluster.primary", members.primary);
        let reads = members
            .nodes
            .iter()
            .map(|member| node_settings(flags, slot(member.node_id)));
        let mut missing = Vec::new();
        for (member, settings) in members.nodes.iter().zip(join_all(reads).await) {
            let name = format!("node.{}", slot(member.node_id));
            self.set(&format!("{name}.centre"), member.centre.as_str());
            self.set(&format!("{name}.address"), member.address.as_str());
            match settings {
                Ok(settings) => self.set(&name, settings),
                Err(failure) => missing.push(self.unknown(&name, &failure)),
            }
        }
        Ok(missing)
    }

    /// Marks a part that could not be read, so that a diff shows it. Returns the cause.
    fn unknown(&mut self, name: &str, failure: &Failure) -> String {
        self.set(name, "UNKNOWN");
        format!("{name}: {}", failure.what)
    }
}

/// Only the serving centre knows this, and it may be the one that is down.
async fn has_canaries(flags: &Connection) -> Result<bool, Failure> {
    let node = Operator::serving(&Connection {
        node: None,
        ..flags.clone()
    })
    .await?;
    let request = node.request(GetCanariesRequest {}, None);
    Ok(read_response(node.canary().get_canaries(request).await)?.enabled)
}

async fn list_nodes(node: &Operator) -> Result<ListNodesResponse, Failure> {
    let request = node.request(ListNodesRequest {}, None);
    read_response(node.nodes().list_nodes(request).await)
}

async fn node_settings(flags: &Connection, number: u64) -> Result<Table, Failure> {
    let node = Operator::connect(&Connection {
        node: Some(number),
        ..flags.clone()
    })
    .await?;
    let mut settings = parse(&list_nodes(&node).await?.settings_toml, "node settings")?;
    if settings.remove("node").is_none() {
        return Err(Failure::pre_check(
            "a node reports its settings only to operators",
        ));
    }
    let status = node.status().await?;
    if let Some(own) = status
        .nodes
        .into_iter()
        .find(|it| it.node_id == status.node_id)
    {
        settings.insert("version".to_owned(), own.version.into());
        settings.insert("keys_wrapped".to_owned(), own.key_wrapping.is_some().into());
        let has_recovery = own.key_wrapping.is_some_and(|it| it.has_recovery_wrap);
        settings.insert("keys_recovery_wrap".to_owned(), has_recovery.into());
    }
    Ok(settings)
}

fn parse(text: &str, name: &'static str) -> Result<Table, Failure> {
    text.parse().map_err(|_| malformed(name))
}

fn state(holds: &[String]) -> &'static str {
    if holds.is_empty() {
        "registered"
    } else {
        "on hold"
    }
}

/// Names a list's tables by their ids or days, so that an insertion changes no other line. Without
/// distinct ones, they are numbered.
fn labels(items: &[Value]) -> Vec<String> {
    let label = |item: &Value| {
        let id = to_json(item.get("id").or(item.get("heading"))?);
        id.as_str().map(|id| id.replace(' ', "_"))
    };
    let ids: Vec<String> = items.iter().filter_map(label).collect();
    match ids.iter().collect::<BTreeSet<_>>().len() == items.len() {
        true => ids,
        false => (1..=items.len()).map(|number| number.to_string()).collect(),
    }
}

fn to_json(value: &Value) -> serde_json::Value {
    match (value.as_datetime(), value.as_array()) {
        (Some(time), _) => time.to_string().into(),
        (_, Some(items)) => items.iter().map(to_json).collect(),
        (None, None) => serde_json::json!(value),
    }
}
