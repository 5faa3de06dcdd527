//! The texts of the mails that carry a code, in English and Traditional Chinese.

use domain::UnixMs;
use domain::auth::initiation::RequiredProof;
use domain::directory::account::SetUp;

use super::{MailContext, time};

/// The sentences that differ between kinds of code, each in English and Chinese.
pub(super) struct CodeWording {
    purpose: (&'static str, &'static str),
    advice: (&'static str, &'static str),
    /// Whether the person also needs one of the authenticators that a password reset keeps.
    needs_otp: bool,
}

pub(super) const LOGIN: CodeWording = CodeWording {
    purpose: ("Your one-time password.", "你的一次性密碼如下。"),
    advice: ("Enter it on the login page.", "請在登入頁面輸入。"),
    needs_otp: false,
};

pub(super) const CONFIRMATION: CodeWording = CodeWording {
    purpose: ("Your confirmation code.", "你的確認碼如下。"),
    advice: ("It is not a login code.", "此碼不能用作登入。"),
    needs_otp: false,
};

pub(super) fn activation(proof: RequiredProof, set_up: SetUp) -> CodeWording {
    CodeWording {
        purpose: ("Your activation code.", "你的啟動碼如下。"),
        needs_otp: set_up == SetUp::Password,
        advice: match proof {
            RequiredProof::Card => (
                "You also need your smartcard or its password.",
                "你亦需要聰明卡或其密碼。",
            ),
            RequiredProof::IssuedHalf => (
                "You also need a second code, which your administrator or support reads out to you.",
                "你亦需要由管理員或支援人員口頭告知的第二組啟動碼。",
            ),
            RequiredProof::CurrentPassword => (
                "You also need your current password for OTP login. If you must use a passkey, you \
                 also need a second code from your administrator or support.",
                "你亦需要現時以一次性密碼登入所用的密碼。如你須使用通行密鑰，另需由管理員或支援人員提供的第二組啟動碼。",
            ),
        },
    }
}

impl CodeWording {
    /// Returns the body in both languages. Tools read the code from the line that starts `Code: `.
    pub(super) fn text(
        &self,
        code: &str,
        expiry: UnixMs,
        context: &MailContext,
    ) -> (String, String) {
        let (entry, support) = (context.entry, &context.support);
        let until = time::readable(&context.zone, expiry);
        let (otp, otp_chinese) = match self.needs_otp {
            true => (
                " The last step needs a one-time password or a passkey.",
                "最後一步須使用一次性密碼或通行密鑰。",
            ),
            false => ("", ""),
        };
        let english = format!(
            "{}\nCode: {code}\nIt can be used once, until {}.\n{}{otp}\n\
             Never share it with anyone.\n\
             If you did not request it, contact {} immediately.\nReference: {entry}\n",
            self.purpose.0, until.0, self.advice.0, support.english
        );
        let chinese = format!(
            "{}\n代碼：{code}\n只可使用一次，有效至 {}。\n{}{otp_chinese}\n切勿向任何人透露。\n\
             如你並無提出要求，請立即聯絡：{}。\n參考編號：{entry}\n",
            self.purpose.1, until.1, self.advice.1, support.chinese
        );
        (english, chinese)
    }
}
