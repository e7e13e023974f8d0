//! The exchange with one server, without I/O: received bytes in, next step out.
//!
//! Startup packet, first response, close. With a password, a login and one query in
//! between. The server is not trusted: every length is checked before use, and
//! everything that it can make us hold is bounded (S10).

use std::rc::Rc;

use bytes::{Buf as _, BytesMut};
use fallible_iterator::FallibleIterator as _;
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{ChannelBinding, SCRAM_SHA_256, ScramSha256};
use postgres_protocol::message::backend::Message;
use postgres_protocol::message::frontend;

pub use self::derivation::{Derivation, Derived};
use self::derivation::{SCRAM_ROUNDS_MIN, rounds};
use super::verdict;
use super::{Acceptance, AuthMethod, Login, ProbeAnswer, ServerError};
use crate::util::limits::{PG_MESSAGE_BYTES_MAX, PG_PROBE_BYTES_MAX};
use crate::util::secret::Secret;

mod derivation;
mod query;
pub mod statement;

/// The credentials of a probe.
#[derive(Debug, Clone, PartialEq)]
pub struct Identity {
    /// The role of the startup packet.
    pub user: String,
    /// The database of the startup packet.
    pub database: String,
    /// If set, the probe logs in after the first response.
    pub password: Option<Secret>,
    /// Whether to answer an MD5 request. An impostor can run fast guesses against the
    /// MD5 response.
    pub md5: bool,
}

/// The next step.
pub enum ProbeStep {
    /// Read, and pass the bytes to [`Conversation::on_bytes`].
    Read,
    /// Send this, then call [`Conversation::step`] again.
    Send(BytesMut),
    /// Run this on another thread, since it takes thousands of hash iterations, and
    /// pass the result to [`Conversation::derived`].
    Derive(Derivation),
    /// Send this, which may be empty, and close the connection.
    Close(BytesMut),
}

/// Stage of the exchange.
enum ConversationStage {
    /// No response yet.
    Startup,
    /// The password or the first SCRAM message was sent.
    Authenticating(Option<ScramSha256>),
    /// The proof for a challenge is being computed.
    Deriving,
    /// Our proof was sent; the server must send its own.
    AwaitingProof(ScramSha256),
    /// Authenticated; the server is preparing the session.
    Preparing,
    /// The query was sent. Holds the result once its first row has arrived.
    Querying(Option<Login>),
    /// The exchange is complete.
    Closing {
        /// True if the server expects a `Terminate`.
        authenticated: bool,
    },
}

/// Result of the exchange.
#[derive(Debug, Clone, PartialEq)]
pub struct Outcome {
    /// The first response; none if there was none.
    pub answer: Option<ProbeAnswer>,
    /// Result of the login; none if it was not requested or not reached.
    pub login: Option<Login>,
}

/// One exchange, from the startup packet on.
pub struct Conversation<'a> {
    identity: &'a Identity,
    stage: ConversationStage,
    received: BytesMut,
    total: usize,
    to_send: BytesMut,
    answer: Option<ProbeAnswer>,
    login: Option<Login>,
    /// Whether the connection stays open after a successful query.
    keeps_session: bool,
}

/// The reason of a login whose connection ended without an error message.
pub(super) const CLOSED: &str = "the server closed the connection";

/// Size of a message's header: tag and length.
const HEADER: usize = 5;

impl<'a> Conversation<'a> {
    /// Starts the exchange with the startup packet.
    pub fn new(identity: &'a Identity) -> Self {
        let mut to_send = BytesMut::new();
        let parameters = [
            ("user", identity.user.as_str()),
            ("database", identity.database.as_str()),
            ("application_name", "pg-witness"),
        ];
        // Only fails on zero bytes, which the configuration refuses.
        let _ = frontend::startup_message(parameters, &mut to_send);
        Self {
            identity,
            stage: ConversationStage::Startup,
            received: BytesMut::new(),
            total: 0,
            to_send,
            answer: None,
            login: None,
            keeps_session: false,
        }
    }

    /// Starts an exchange whose caller keeps the connection if the query succeeds.
    pub fn for_session(identity: &'a Identity) -> Self {
        Self {
            keeps_session: true,
            ..Self::new(identity)
        }
    }

    /// Returns `true` if the caller of [`Self::for_session`] now has a session.
    pub fn has_session(&self) -> bool {
        self.keeps_session && matches!(self.login, Some(Login::Queried { .. }))
    }

    /// The first response, if there is one.
    pub fn answer(&self) -> Option<&ProbeAnswer> {
        self.answer.as_ref()
    }

    /// The result, also after a timeout.
    pub fn outcome(mut self) -> Outcome {
        let incomplete = !matches!(
            self.stage,
            ConversationStage::Startup | ConversationStage::Closing { .. }
        );
        if incomplete && self.identity.password.is_some() && self.login.is_none() {
            self.login = Some(Login::Failed("the server did not answer in time".into()));
        }
        Outcome {
            answer: self.answer,
            login: self.login,
        }
    }

    /// Processes received bytes.
    pub fn on_bytes(&mut self, bytes: &[u8]) {
        self.total = self.total.saturating_add(bytes.len());
        if self.total > PG_PROBE_BYTES_MAX {
            return self.give_up("the server sent too much data");
        }
        self.received.extend_from_slice(bytes);
    }

    /// The server closed the connection, or it broke.
    pub fn on_end(&mut self) {
        if let ConversationStage::Startup = self.stage {
            // An error in the old format may end with the connection.
            match verdict::read_old(&self.received) {
                Some(error) => self.set_answer(verdict::of_error(error)),
                // A proxy without a server, or a server that is just terminating.
                None if self.total == 0 => self.set_answer(ProbeAnswer::Closed),
                None => self.give_up("the server closed the connection during its first message"),
            }
        } else {
            self.give_up(CLOSED);
        }
    }

    /// Continues with the computed proof.
    pub fn derived(&mut self, derived: Derived) {
        let Some(scram) = derived.0 else {
            return self.give_up("the server's SCRAM challenge is invalid");
        };
        if frontend::sasl_response(scram.message(), &mut self.to_send).is_err() {
            return self.give_up("the server's SCRAM challenge is invalid");
        }
        self.stage = ConversationStage::AwaitingProof(scram);
    }

    /// Returns the next step.
    pub fn step(&mut self) -> ProbeStep {
        loop {
            if !self.to_send.is_empty() {
                return ProbeStep::Send(self.to_send.split());
            }
            if let ConversationStage::Closing { authenticated } = self.stage {
                let mut terminate = BytesMut::new();
                if authenticated {
                    frontend::terminate(&mut terminate);
                }
                return ProbeStep::Close(terminate);
            }
            let message = match self.message() {
                Some(message) => message,
                None if matches!(self.stage, ConversationStage::Closing { .. }) => continue,
                None => return ProbeStep::Read,
            };
            if let Some(derivation) = self.on_message(message) {
                return ProbeStep::Derive(derivation);
            }
        }
    }

    /// The next complete relevant message. None if there is none yet, or the exchange
    /// is complete.
    fn message(&mut self) -> Option<Message> {
        loop {
            let startup = matches!(self.stage, ConversationStage::Startup);
            let tag = *self.received.first()?;
            if startup && !b"RENv".contains(&tag) {
                // Do not show its text: it may be any service.
                self.give_up("the server uses another protocol");
                return None;
            }
            let length = self.received.get(1..HEADER)?.try_into().ok()?;
            let length = usize::try_from(u32::from_be_bytes(length)).unwrap_or(usize::MAX);
            // The library would allocate any length that a server announces.
            if !(4..=PG_MESSAGE_BYTES_MAX).contains(&length) {
                if startup && verdict::may_be_old(&self.received) {
                    if self.received.contains(&0) {
                        self.on_end();
                    }
                } else {
                    self.give_up("the server sent an invalid message length");
                }
                return None;
            }
            if self.received.len() <= length {
                return None;
            }
            match tag {
                // Ignored: notices, parameters, the cancellation key, protocol
                // negotiation, row descriptions.
                b'N' | b'S' | b'K' | b'v' | b'T' | b'C' | b'A' => {
                    self.received.advance(length.saturating_add(1));
                }
                b'R' if let Some(code) = self.unknown_request(length) => {
                    self.received.advance(length.saturating_add(1));
                    self.on_authentication_request(AuthMethod::Other(code));
                    return None;
                }
                _ => match Message::parse(&mut self.received) {
                    Ok(message) => return message,
                    Err(_) => {
                        self.give_up("the server sent a malformed message");
                        return None;
                    }
                },
            }
        }
    }

    /// The code of the complete authentication request in the buffer, if the library
    /// does not know it. `length` is the message's own length field.
    fn unknown_request(&self, length: usize) -> Option<i32> {
        let body = self.received.get(HEADER..length.saturating_add(1))?;
        let code = i32::from_be_bytes(*body.first_chunk()?);
        (!matches!(code, 0 | 2 | 3 | 5..=12)).then_some(code)
    }

    fn on_message(&mut self, message: Message) -> Option<Derivation> {
        match message {
            Message::ErrorResponse(body) => match verdict::read(body.fields()) {
                Some(error) => self.on_error(error),
                None => self.give_up("the server sent a malformed error message"),
            },
            Message::AuthenticationOk => self.on_authentication_ok(),
            Message::AuthenticationCleartextPassword => {
                self.on_authentication_request(AuthMethod::Cleartext)
            }
            Message::AuthenticationMd5Password(body) => {
                self.on_authentication_request(AuthMethod::Md5);
                self.answer_md5(body.salt());
            }
            Message::AuthenticationSasl(body) => {
                let mut mechanisms = body.mechanisms();
                let known = mechanisms.any(|name| Ok(name == SCRAM_SHA_256));
                if known.unwrap_or(false) {
                    self.on_authentication_request(AuthMethod::Scram);
                    self.begin_scram();
                } else {
                    self.on_authentication_request(AuthMethod::Other(10));
                }
            }
            Message::AuthenticationSaslContinue(body) => return self.on_challenge(body.data()),
            Message::AuthenticationSaslFinal(body) => self.on_proof(body.data()),
            Message::AuthenticationKerberosV5 => {
                self.on_authentication_request(AuthMethod::Other(2))
            }
            Message::AuthenticationScmCredential => {
                self.on_authentication_request(AuthMethod::Other(6))
            }
            Message::AuthenticationGss => self.on_authentication_request(AuthMethod::Other(7)),
            Message::AuthenticationGssContinue(_) => {
                self.on_authentication_request(AuthMethod::Other(8))
            }
            Message::AuthenticationSspi => self.on_authentication_request(AuthMethod::Other(9)),
            Message::ReadyForQuery(_) => self.on_ready(),
            Message::DataRow(row) => self.on_row(&row),
            _ => self.give_up("the server sent an unexpected message"),
        }
        None
    }

    /// Records the first response; later ones do not replace it.
    fn set_answer(&mut self, answer: ProbeAnswer) {
        self.answer.get_or_insert(answer);
        if let ConversationStage::Startup = self.stage {
            self.stage = ConversationStage::Closing {
                authenticated: false,
            };
        }
    }

    fn on_error(&mut self, error: ServerError) {
        let answer = verdict::of_error(error.clone());
        if let ConversationStage::Startup = self.stage {
            let is_rejected = answer.is_accepting();
            self.set_answer(answer);
            if is_rejected {
                self.end_login(Login::Refused(error));
            }
            return;
        }
        // The role may lack the privilege to read `pg_settings`.
        if let ConversationStage::Querying(Some(login)) = &self.stage
            && !self.keeps_session
        {
            return self.end_login(login.clone());
        }
        // Reserved connection slots and a shutdown are reported only after
        // authentication. Then the server does not accept us after all. With `trust`, so is a
        // missing role or database.
        let trusts = ProbeAnswer::Accepting(Acceptance::Authentication(AuthMethod::Trust));
        if !answer.is_accepting() || self.answer == Some(trusts) {
            self.answer = Some(answer);
        }
        self.end_login(Login::Refused(error));
    }

    /// Handles an authentication request other than `Ok`. It is the response that the
    /// probe needs; the caller handles the password afterwards.
    fn on_authentication_request(&mut self, method: AuthMethod) {
        let startup = matches!(self.stage, ConversationStage::Startup);
        if !startup {
            return self.give_up("the server requested authentication twice");
        }
        self.set_answer(ProbeAnswer::Accepting(Acceptance::Authentication(method)));
        if self.identity.password.is_some() {
            let why = match method {
                AuthMethod::Md5 if !self.identity.md5 => {
                    "the server requests the password as MD5, which was not sent: store it as SCRAM-SHA-256, or set probe.md5"
                }
                AuthMethod::Md5 | AuthMethod::Scram => return,
                // An eavesdropper would get it.
                AuthMethod::Cleartext => {
                    "the server requests the password in clear text, which was not sent"
                }
                AuthMethod::Trust | AuthMethod::Other(_) => {
                    "the server's authentication method is not supported; use scram-sha-256 for \
                     the probe in pg_hba.conf"
                }
            };
            self.login = Some(Login::Failed(why.into()));
        }
    }

    fn answer_md5(&mut self, salt: [u8; 4]) {
        let (Some(password), true) = (&self.identity.password, self.may_authenticate()) else {
            return;
        };
        let hash = md5_hash(self.identity.user.as_bytes(), password.expose(), salt);
        let _ = frontend::password_message(hash.as_bytes(), &mut self.to_send);
        self.stage = ConversationStage::Authenticating(None);
    }

    fn begin_scram(&mut self) {
        let (Some(password), true) = (&self.identity.password, self.may_authenticate()) else {
            return;
        };
        let scram = ScramSha256::new(password.expose(), ChannelBinding::unsupported());
        let sent =
            frontend::sasl_initial_response(SCRAM_SHA_256, scram.message(), &mut self.to_send);
        if sent.is_ok() {
            self.stage = ConversationStage::Authenticating(Some(scram));
        }
    }

    /// True if the first authentication request has just arrived and may be answered.
    fn may_authenticate(&self) -> bool {
        matches!(
            self.stage,
            ConversationStage::Closing {
                authenticated: false
            }
        ) && self.login.is_none()
    }

    fn on_challenge(&mut self, challenge: &[u8]) -> Option<Derivation> {
        let asked = matches!(self.stage, ConversationStage::Authenticating(Some(_)));
        if asked && rounds(challenge).is_none_or(|rounds| rounds < SCRAM_ROUNDS_MIN) {
            self.give_up(
                "the server's SCRAM challenge requests fewer than 4096 iterations; raise \
                 scram_iterations and set the password again",
            );
            return None;
        }
        match std::mem::replace(&mut self.stage, ConversationStage::Deriving) {
            ConversationStage::Authenticating(Some(scram)) => Some(Derivation {
                scram,
                challenge: challenge.to_vec(),
            }),
            stage => {
                self.stage = stage;
                self.give_up("the server sent an unexpected message");
                None
            }
        }
    }

    fn on_proof(&mut self, proof: &[u8]) {
        let proven = match &mut self.stage {
            ConversationStage::AwaitingProof(scram) => scram.finish(proof).is_ok(),
            _ => false,
        };
        if proven {
            self.stage = ConversationStage::Authenticating(None);
        } else {
            self.give_up("the server did not prove that it knows the password (SCRAM), so it may be an impostor");
        }
    }

    fn on_authentication_ok(&mut self) {
        match self.stage {
            ConversationStage::Startup => {
                self.set_answer(ProbeAnswer::Accepting(Acceptance::Authentication(
                    AuthMethod::Trust,
                )));
                self.stage = ConversationStage::Preparing;
            }
            ConversationStage::Authenticating(None) => self.stage = ConversationStage::Preparing,
            _ => self.give_up("the server did not prove that it knows the password (SCRAM), so it may be an impostor"),
        }
    }

    fn on_ready(&mut self) {
        match self.stage {
            ConversationStage::Preparing if self.identity.password.is_some() => {
                let _ = frontend::query(self.query(), &mut self.to_send);
                self.stage = ConversationStage::Querying(None);
            }
            ConversationStage::Preparing => {
                self.stage = ConversationStage::Closing {
                    authenticated: true,
                }
            }
            ConversationStage::Querying(Some(ref login)) => self.end_login(login.clone()),
            ConversationStage::Querying(None) => self.give_up("the probe's query returned no row"),
            _ => self.give_up("the server sent an unexpected message"),
        }
    }

    fn end_login(&mut self, login: Login) {
        if self.identity.password.is_some() {
            self.login.get_or_insert(login);
        }
        let authenticated = matches!(self.stage, ConversationStage::Querying(_));
        self.stage = ConversationStage::Closing { authenticated };
    }

    /// Handles a protocol violation. As the first response it is the result of the
    /// probe; later it ends the login.
    fn give_up(&mut self, why: &str) {
        let why: Rc<str> = why.into();
        match self.stage {
            ConversationStage::Startup => self.set_answer(ProbeAnswer::NotPostgres(why)),
            ConversationStage::Closing { .. } => {}
            _ => self.end_login(Login::Failed(why)),
        }
        self.received.clear();
    }
}

#[cfg(test)]
mod tests;
