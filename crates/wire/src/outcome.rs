//! [`Outcome`]: what the responses to the requests that only Tarn has have in common, so that
//! broker and tool each handle a refusal in one place. Not here: the meaning of the codes.

use crate::{Str, messages};

/// A response that begins with an error code and a text for the request as a whole.
pub trait Outcome: Sized {
    /// The response that says nothing but this error.
    fn refusal(code: i16, text: Str) -> Self;
    /// The error code, 0 for none, and its text.
    fn error(&self) -> (i16, Option<&Str>);
}

macro_rules! outcomes {
    ($($response:ident)*) => {$(
        impl Outcome for messages::$response {
            fn refusal(error_code: i16, text: Str) -> Self {
                Self { error_code, error_message: Some(text), ..Self::default() }
            }

            fn error(&self) -> (i16, Option<&Str>) {
                (self.error_code, self.error_message.as_ref())
            }
        }
    )*};
}

outcomes! {
    DescribeMirrorGroupsResponse
    SyncMirrorGroupsResponse
    ReadGroupOffsetsResponse
    WriteGroupOffsetsResponse
    ReadMirrorBoundsResponse
    DescribeMirrorLossResponse
    ReadMirrorHistoryResponse
    WriteMirrorRecordsResponse
    ReadMirrorSourceEndsResponse
    ReadReplicaResponse
    VerifyMirrorResponse
    ListSourceEndsResponse
    PromoteMirrorTopicsResponse
    DrillMirrorTopicsResponse
    PreviewMirrorCutsResponse
    ListMirrorCutsResponse
    ReadMirrorCutResponse
    DeleteMirrorCutsResponse
    TraceMirrorTopicsResponse
    ConsistentMirrorFailoverResponse
    ExchangeMirrorCheckpointResponse
    CheckMirrorResponse
    AdoptTransactionsResponse
    FailbackMirrorTopicsResponse
    MirrorArchiveResponse
    SalvageMirrorTopicsResponse
    ReadMirrorTimelineResponse
    SampleMirrorsResponse
}
