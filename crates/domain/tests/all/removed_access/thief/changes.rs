//! Makes each change through `apply`, and states which access it is meant to remove or grant.

use domain::access::script;
use domain::auth::authenticator::passkey::{Passkey, PasskeySettings};
use domain::auth::authenticator::{AuthenticatorId, FactorProof, recovery};
use domain::auth::change::{self, Operation, Reason};
use domain::auth::factor::{CodeProof, NewChannel};
use domain::auth::migration::{self, Subject, Switch};
use domain::auth::portal::LandingOption::SmartcardSecurity;
use domain::directory::account;
use domain::directory::change_request::Act;
use domain::directory::participant::ParticipantChange;
use domain::{CardNumber, ProcedureId, sso};

use super::attempt::{fresh_secret, new_app, stored, wiki};
use super::*;
use crate::operators::approval::{self, script_holder};

pub(super) const RP_ID: &str = "example.com";

enum Intent {
    Removes(Vec<Access>),
    Grants(Access),
}

impl Scene {
    /// The victim has a card, a mailbox, an app, a passkey, recovery codes, two roles and two logins.
    pub(super) fn new(version: u32) -> Self {
        let mut scene = Self::without_credentials(version);
        done(&scene.world.initiate(VICTIM, returns::FIRST, true)).unwrap();
        let [app, passkey] = [ChannelKind::Authenticator, ChannelKind::Passkey].map(Change::Add);
        scene.prepare(&[app, passkey, Change::NewCodes, Change::LogIn]);
        scene.world.rows.clear();
        scene.mark();
        scene
    }

    pub(super) fn without_credentials(version: u32) -> Self {
        let mut world = World::serving(&lines::timetable(), version, ("H0", SATURDAY_1800));
        let mut policy = world.state.policy().clone();
        policy.passkeys = Some(Box::new(PasskeySettings {
            rp_id: RP_ID.to_owned(),
            origins: vec!["https://login.example.com".to_owned()],
            ..PasskeySettings::default()
        }));
        world.set_policy(policy);
        let mut settings = crate::sso::settings("wiki");
        settings.roles = ["dealer", "clerk"].map(|name| name.parse().unwrap()).into();
        crate::sso::register(&mut world, &settings);
        for role in ROLES {
            world.apply_change(VICTIM, Act::GrantRole(role.parse().unwrap()));
        }
        approval::registered(&mut world, script_holder(), 10, &[]);
        let terms = script::Terms {
            from: SATURDAY_1800,
            ..approval::terms(&world)
        };
        approval::granted(&mut world, &terms);
        Self {
            admins: ["AD1", "AD2"].map(|admin| world.card_token(admin)),
            world,
            loot: Loot::default(),
            oracle: Oracle::default(),
            lines: lines::Lines::default(),
            last: None,
        }
    }

    pub(super) fn prepare(&mut self, changes: &[Change]) {
        for change in changes {
            self.loot.copy_from(&self.world);
            self.world.at(self.world.now.plus(MINUTE));
            assert!(self.change(*change).is_some(), "{change:?}");
        }
    }

    /// Returns `None`, and changes nothing, if the line refuses the change.
    pub(super) fn change(&mut self, change: Change) -> Option<()> {
        let meant = match change {
            Change::RegisterCardAgain => return self.register_card_again(),
            Change::SetUpWithFirstPassword if !self.can_reuse_password() => return None,
            Change::SetUpWithFirstPassword => Change::SetUp,
            Change::KeepPassword(method) => Change::SetPassword(method, Lost),
            other => other,
        };
        let intent = intent(&self.world, &self.loot, meant);
        let made = or_undo(&mut self.world, |world| {
            make(world, &mut self.loot, &mut self.admins, change)
        });
        // Whoever reports a loss means it, even if the line replies that nothing is left to reset.
        let is_report = matches!(
            (self.last, change),
            (
                Some(Change::ResetPassword(Routine)),
                Change::ResetPassword(Lost)
            ) | (
                Some(Change::ResetChannel(Routine)),
                Change::ResetChannel(Lost)
            )
        );
        made.or(is_report.then_some(()))?;
        if matches!(meant, Change::ReplaceChannel(_) | Change::SetUp) {
            self.note_chain(meant);
        }
        match intent {
            Intent::Removes(all) => self.oracle.remove(meant, all, self.world.now),
            Intent::Grants(access) => self.oracle.grant(&access),
        }
        // An import brings a deleted person back suspended, so two operators decide on the return here.
        if meant == Change::Resume {
            self.oracle.grant(&Access::Existence);
        }
        Some(())
    }

    /// A new authenticator follows every earlier one that is gone, but a replacement keeps passkeys.
    fn note_chain(&mut self, change: Change) {
        let (stored, seen) = (stored(&self.world), &self.loot.seen);
        let is_replaced = |one: &&Access| {
            matches!(one, Access::Authenticator(kind, _)
                if change == Change::SetUp || *kind != ChannelKind::Passkey)
                && !stored.contains(one)
        };
        let earlier: Vec<_> = seen.iter().filter(is_replaced).cloned().collect();
        let mut all = authenticators(&self.world);
        let new = all.find(|(kind, id)| !seen.contains(&Access::Authenticator(*kind, *id)));
        self.loot.chains.extend(new.map(|(_, id)| (id, earlier)));
    }
}

fn authenticators(world: &World) -> impl Iterator<Item = (ChannelKind, AuthenticatorId)> {
    let all = victim(world)
        .otp
        .iter()
        .flat_map(|otp| otp.authenticators());
    all.map(|(label, channel)| (channel.kind(), label.id))
}

fn first_of(world: &World, kind: ChannelKind) -> Option<AuthenticatorId> {
    authenticators(world).find_map(|(own, id)| (own == kind).then_some(id))
}

fn has_firm_otp(world: &World) -> bool {
    let terms = world.state.terms(&victim(world).participant);
    terms.is_none_or(|terms| terms.methods.get(Method::Otp) == Switch::On)
}

/// A reset is meant for every earlier credential of its kind: the thief may have replaced one.
fn intent(world: &World, loot: &Loot, change: Change) -> Intent {
    use Access as A;
    use Change as C;
    let stored = stored(world);
    let settings = &wiki(&world.state).settings;
    let toggle = |is_there, access| match is_there {
        true => Intent::Removes(vec![access]),
        false => Intent::Grants(access),
    };
    let right = match change {
        C::Resume => return Intent::Grants(A::Account),
        C::ResumeFirm => return Intent::Grants(A::Firm),
        C::Allow(method) => return Intent::Grants(A::Method(method)),
        C::GrantRole => return Intent::Grants(A::Role(ROLES[0])),
        C::ToggleFirmOtp => return toggle(has_firm_otp(world), A::FirmMethod(Method::Otp)),
        C::ToggleRequiredRole => return toggle(!settings.require_role, A::WithoutRole),
        C::ToggleRecoveryCodes => {
            return toggle(world.state.policy().recovery_codes, A::RecoveryCodes);
        }
        C::Suspend | C::ReportStolen => Some(A::Account),
        C::Delete | C::DeleteFirm => Some(A::Existence),
        C::SuspendFirm => Some(A::Firm),
        C::Disable(method) => Some(A::Method(method)),
        C::RevokeSerial => Some(A::Serial(loot.revoked + 1)),
        C::RemoveRole => Some(A::Role(ROLES[0])),
        C::ToggleDeclaredRole if settings.roles.len() == ROLES.len() => Some(A::Role(ROLES[0])),
        C::WithdrawGrant => Some(A::Grant),
        C::MakeStaff => Some(A::Administers),
        _ => None,
    };
    let is_removed = |access: &&Access| match (change, *access) {
        (
            C::RevokeOtp | C::ResetBoth | C::ReportStolen,
            A::Password(Method::Otp, _) | A::Authenticator(..) | A::Code(_),
        )
        | (C::ResetPassword(Lost), A::Password(Method::Otp, _))
        | (C::ResetChannel(Lost), A::Authenticator(..))
        | (C::SetAddress(Lost), A::Address(_))
        | (
            C::NewCodes | C::SetPassword(_, Lost) | C::ResetPassword(Lost) | C::ResetChannel(Lost),
            A::Code(_),
        )
        | (C::Revoke(ChannelKind::Email), A::Authenticator(ChannelKind::Email, _))
        | (C::RetireClient, A::Secret(_))
        | (C::RetireCaller, A::CallerKey(_)) => true,
        (
            C::RevokeCard | C::NewCard | C::ReportStolen,
            A::Card(_) | A::Password(Method::Smartcard, _),
        ) => victim(world).card.is_some(),
        (C::SetPassword(method, Lost), A::Password(own, _)) => method == *own,
        // The owner confirms only the first authenticator.
        (C::SetPassword(_, Lost), A::Authenticator(_, id)) => {
            authenticators(world).skip(1).any(|(_, own)| own == *id)
        }
        (C::ReplaceChannel(Lost), A::Authenticator(kind, _)) => *kind != ChannelKind::Passkey,
        (C::Revoke(kind) | C::RemoveOwn(kind), A::Authenticator(_, id)) => {
            let removed = first_of(world, kind);
            let mut chains = loot.chains.iter();
            removed == Some(*id)
                || chains.any(|(last, earlier)| removed == Some(*last) && earlier.contains(access))
        }
        (C::Recover, A::Code(_) | A::Authenticator(..))
        | (C::NewSecret, A::Secret(_))
        | (C::NewCallerKey, A::CallerKey(_)) => stored.contains(access),
        _ => false,
    };
    Intent::Removes(
        loot.seen
            .iter()
            .filter(is_removed)
            .cloned()
            .chain(right)
            .collect(),
    )
}

fn make(
    world: &mut World,
    loot: &mut Loot,
    admins: &mut [TokenId; 2],
    change: Change,
) -> Option<()> {
    use Change as C;
    let (act, why) = match change {
        C::Resume if victim(world).active() => return None,
        C::Resume => (Act::Resume, Routine),
        C::Delete => (Act::Delete, Routine),
        C::ResetBoth => (Act::ResetBoth, Routine),
        C::ResetPassword(why) => (Act::ResetPassword, why),
        C::ResetChannel(why) => (Act::ResetChannel, why),
        C::SetAddress(why) => (Act::SetEmail(format!("{}@example.com", world.now.0)), why),
        C::Allow(method) => (Act::AllowMethod(method), Routine),
        C::GrantRole => (Act::GrantRole(ROLES[0].parse().unwrap()), Routine),
        C::SetPassword(method, why) => {
            let new = fresh_secret(world);
            return set_password(world, loot, (method, why), new);
        }
        C::KeepPassword(method) => {
            let (same, _) = loot.password(world, method)?;
            return set_password(world, loot, (method, Lost), encrypted(&same));
        }
        C::SetUpWithFirstPassword => {
            return loot.attempts(world).iter().find_map(|one| {
                let Attempt::SetUp(proof, factor) = one else {
                    return None;
                };
                or_undo(world, |world| {
                    attempt::set_up(world, proof, factor.as_ref(), Some(returns::FIRST))
                })
            });
        }
        C::ReplaceChannel(why) => return replace_channel(world, loot, why),
        C::Add(_) | C::RemoveOwn(_) | C::NewCodes => return manage(world, loot, change),
        C::MakeStaff | C::ForgeStaffRemoval | C::CreateAndSuspend | C::CreateNamesake => {
            return names::make(world, admins, change);
        }
        C::LogIn => {
            loot.take_tokens(world);
            return Some(());
        }
        C::Recover | C::SetUp => {
            let mut attempts = loot.attempts(world);
            attempts.retain(|one| {
                matches!(
                    (change, one),
                    (C::Recover, Attempt::Recovery(..)) | (C::SetUp, Attempt::SetUp(..))
                )
            });
            return attempts
                .iter()
                .find_map(|one| or_undo(world, |world| one.make(world, loot)));
        }
        _ => return by_one_operator(world, loot, change),
    };
    by_two_admins(world, admins, VICTIM, (act, why))
}

pub(super) fn by_two_admins(
    world: &mut World,
    admins: &mut [TokenId; 2],
    who: &str,
    request: (Act, Reason),
) -> Option<()> {
    for (token, name) in admins.iter_mut().zip(["AD1", "AD2"]) {
        if !world.is_live(*token) {
            done(&world.login(name, SmartcardSecurity, "friday"))?;
            *token = world.tokens.pop()?;
        }
    }
    let (request, made) = world.make_for(&front(), Some(admins[0]), who, request);
    done(&made)?;
    done(&world.approve_change(&front(), Some(admins[1]), request))
}

fn by_one_operator(world: &mut World, loot: &mut Loot, change: Change) -> Option<()> {
    use Change as C;
    use account::Command as A;
    let (account, token, reason) = (id(VICTIM), None, "test".to_owned());
    let command = match change {
        C::Suspend => return done(&world.suspend(&operator("ann"), None, VICTIM)),
        C::SuspendFirm => return done(&world.suspend_firm("ann", "A")),
        C::RevokeOtp => return done(&world.revoke_otp(VICTIM)),
        C::ReportStolen => Command::Account(A::ReportStolen {
            account,
            token,
            reason,
        }),
        C::RevokeCard => Command::Account(A::RevokeCard {
            account,
            token,
            reason,
        }),
        C::Revoke(kind) => Command::Account(A::RevokeAuthenticator {
            account,
            token,
            authenticator: first_of(world, kind)?,
            reason,
        }),
        C::Disable(method) => Command::Account(A::DisableMethod {
            account,
            token,
            method,
            from: None,
            reason,
        }),
        C::DisableFrom(days) => Command::Account(A::DisableMethod {
            account,
            token,
            method: Method::Otp,
            from: Some(world.now.plus(days * 24 * HOUR)),
            reason,
        }),
        C::RemoveRole => Command::Account(A::RemoveRole {
            account,
            token,
            role: ROLES[0].parse().unwrap(),
            reason,
        }),
        C::RevokeSerial => {
            loot.revoked += 1;
            let serials: Vec<_> = (1..=loot.revoked).collect();
            let list = revocation_list(1, loot.revoked.into(), world.now, &serials);
            Command::SetRevocationList(Box::new(list))
        }
        C::RetireClient => Command::Sso(sso::Command::Retire {
            application: "wiki".parse().unwrap(),
            reason,
        }),
        C::RetireCaller => approval::retire(script_holder()),
        C::WithdrawGrant => Command::Script(script::Command::Withdraw {
            grant: world.state.grants().next()?.terms.id(),
            reason,
        }),
        _ => return by_two_operators(world, loot, change),
    };
    send(world, &operator("ann"), command)
}

fn by_two_operators(world: &mut World, loot: &Loot, change: Change) -> Option<()> {
    use Change as C;
    let reason = "test".to_owned();
    let change_firm = |world: &mut World, wanted| {
        let mut operators = ["ann", "ben"].into_iter();
        operators.try_for_each(|who| done(&world.approve_firm_change(who, "A", wanted)))
    };
    let command = match change {
        C::ResumeFirm => return change_firm(world, ParticipantChange::Resume),
        C::DeleteFirm => {
            world.suspend_firm("ann", "A");
            return change_firm(world, ParticipantChange::Delete);
        }
        C::NewCard => {
            let number = CardNumber::parse(&format!("CARD-{}", loot.seen.len())).unwrap();
            let act = Act::RegisterCard {
                number,
                password: fresh_secret(world),
            };
            let (request, _) = world.make(&operator("ann"), None, VICTIM, act);
            return done(&world.approve_change(&operator("ben"), None, request));
        }
        C::NewCallerKey => approval::register(
            script_holder(),
            11 + u8::try_from(loot.seen.len()).unwrap(),
            &[],
        ),
        C::ToggleFirmOtp => {
            let change = migration::Change::Switch {
                of: Subject::Participant(victim(world).participant.clone()),
                method: Method::Otp,
                switch: if has_firm_otp(world) {
                    Switch::Off
                } else {
                    Switch::On
                },
            };
            Command::Migration(migration::Command::Say { change, reason })
        }
        C::ToggleRecoveryCodes => {
            let mut policy = world.state.policy().clone();
            policy.recovery_codes ^= true;
            Command::SetPolicy { policy, seen: None }
        }
        C::ToggleDeclaredRole | C::ToggleRequiredRole | C::NewSecret => {
            let mut settings = Box::new(wiki(&world.state).settings.clone());
            settings.require_role ^= change == C::ToggleRequiredRole;
            if change == C::ToggleDeclaredRole {
                settings.roles = &settings.roles ^ &["dealer".parse().unwrap()].into();
            }
            let secret = Digest::of("secret", &[&world.next_id()]);
            Command::Sso(sso::Command::Register {
                settings,
                new_secret: change == C::NewSecret,
                overlap_s: None,
                secret,
                reason,
            })
        }
        other => panic!("nobody makes {other:?}"),
    };
    by_two(world, command)
}

fn set_password(
    world: &mut World,
    loot: &Loot,
    (method, reason): (Method, Reason),
    password: domain::Ciphertext,
) -> Option<()> {
    let text = String::from_utf8_lossy(&password.bytes);
    let is_refused = returns::is_refused(world, &text, (reason == Lost).then_some(method));
    let command = change::Command::Password {
        token: loot.log_in(world, method)?.0,
        verdict: loot.password(world, method)?.1,
        password,
        reason,
        kept: (reason == Lost).then(|| authenticators(world).take(1).map(|(_, id)| id).collect()),
        is_refused,
    };
    send(world, &front(), Command::Change(command))
}

fn replace_channel(world: &mut World, loot: &Loot, reason: Reason) -> Option<()> {
    let (_, verdict) = loot.password(world, Method::Otp)?;
    let (token, step_up) = loot.step_up(world, &change::Act::ReplaceChannel)?;
    let (procedure, (channel, proof)) = (ProcedureId(world.next_id()), new_app(world));
    let begin = change::Command::BeginReplacement {
        procedure,
        token,
        step_up,
        verdict,
        channel,
        reason,
    };
    send(world, &front(), Command::Change(begin))?;
    let confirm = change::Command::ConfirmReplacement {
        procedure,
        token,
        proof,
    };
    send(world, &front(), Command::Change(confirm))
}

fn manage(world: &mut World, loot: &Loot, change: Change) -> Option<()> {
    let verdict = Some(loot.password(world, Method::Otp)?.1);
    let (token, _) = loot.step_up(world, &change::Act::ManageAuthenticators)?;
    let command = |operation| Command::Change(change::Command::Authenticators { token, operation });
    let operation = match change {
        Change::RemoveOwn(kind) => Operation::Remove {
            id: first_of(world, kind)?,
            verdict,
        },
        Change::Add(kind) => {
            let (procedure, (channel, proof)) =
                (ProcedureId(world.next_id()), enrolment(world, kind));
            let begin = Operation::BeginAddition {
                procedure,
                verdict,
                channel,
                second_half: None,
            };
            send(world, &front(), command(begin))?;
            Operation::ConfirmAddition {
                procedure,
                proof,
                name: "spare".to_owned(),
            }
        }
        _ => {
            let hashes = (0..recovery::CODES).map(|_| Digest::of("code", &[&world.next_id()]));
            Operation::SetRecoveryCodes {
                hashes: hashes.collect(),
                verdict,
            }
        }
    };
    send(world, &front(), command(operation))
}

fn enrolment(world: &mut World, kind: ChannelKind) -> (NewChannel, FactorProof) {
    let (channel, code) = match kind {
        ChannelKind::Authenticator => new_app(world),
        ChannelKind::Email => (
            NewChannel::Email {
                code: encrypted("code"),
            },
            CodeProof::Mailed { matched: true },
        ),
        ChannelKind::Passkey => {
            let passkey = Passkey {
                credential_id: world.next_id().to_vec(),
                public_key: b"a public key".to_vec(),
                rp_id: RP_ID.to_owned(),
                user_handle: world.next_id().to_vec(),
                counter: 0,
                verifies_user: true,
                is_syncable: false,
                model: [1; 16],
                is_attested: false,
                attested_by: Vec::new(),
            };
            return (
                NewChannel::Passkey,
                FactorProof::NewPasskey(Box::new(passkey)),
            );
        }
    };
    (channel, FactorProof::Code(code))
}
