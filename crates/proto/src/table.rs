//! Each public RPC's description, generated from its options in `/proto`.

use prost::Message;
use prost::bytes::Bytes;
use tonic::{Request, Status};

use crate::approval::v1::Approval;
use crate::call;
use crate::method::{ApprovedRpc, Connection, Method, Pending, Rpc, Target, Wire};

fn malformed(error: prost::DecodeError) -> Status {
    Status::internal(error.to_string())
}

macro_rules! wire {
    ($message:ty) => {
        impl Wire for $message {
            fn to_wire(&self) -> Vec<u8> {
                self.encode_to_vec()
            }

            fn from_wire(bytes: Bytes) -> Result<Self, Status> {
                Self::decode(bytes).map_err(malformed)
            }
        }
    };
}

macro_rules! approved {
    ($request:ty) => {
        impl ApprovedRpc for $request {
            fn approval(&self) -> Option<&Approval> {
                self.approval.as_ref()
            }

            fn set_approval(&mut self, approval: Option<Approval>) {
                self.approval = approval;
            }
        }
    };
}

include!(concat!(env!("OUT_DIR"), "/methods.rs"));

#[cfg(test)]
mod tests {
    use super::*;
    use crate::auth::v1::{BeginLoginRequest, VerifyFactorRequest, verify_factor_request::Factor};

    #[test]
    fn messages_and_oneofs_with_a_secret_field_print_only_their_name_r52() {
        let login = BeginLoginRequest {
            password: "low tide".to_owned(),
            ..Default::default()
        };
        assert_eq!(format!("{login:?}"), "BeginLoginRequest { .. }");
        assert_eq!(
            format!("{:?}", Factor::Code("123456".to_owned())),
            "Factor { .. }"
        );
    }

    #[test]
    fn options_reach_the_table() {
        let methods = [BeginLoginRequest::METHOD, VerifyFactorRequest::METHOD];
        assert_eq!(methods.map(|method| method.at_most_once), [false, true]);
        assert!(methods.iter().all(|method| METHODS.contains(method)));
    }

    #[test]
    fn no_rpc_that_takes_an_approval_lets_an_operator_choose_its_line() {
        for method in METHODS {
            assert!(!(method.approval && method.either_line), "{method:?}");
            assert!(method.either_line || !method.branch_fallback, "{method:?}");
        }
    }
}
