//! The ways in which an object store differs from Amazon S3.

use serde::{Deserialize, Serialize};

/// One difference, known for a provider or learned from a store's responses.
///
/// A variant's position is its bit in [`Quirks`], which is stored and sent, so new ones go at the end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
#[non_exhaustive]
pub enum Quirk {
    /// `If-Match` on a write matches only an ETag without quotes.
    UnquotedEtags,
    NoPutIfAbsent,
    NoPutIfMatch,
    NoCompleteIfAbsent,
    NoCompleteIfMatch,
    NoCopyIfAbsent,
    NoCopyIfMatch,
    NoDeleteIfMatch,
    /// UploadPartCopy is not implemented.
    NoPartCopy,
    /// All parts of an upload but the last must have one size, and the last must not be larger.
    EqualParts,
    /// Listings are not in byte order, as when `/` sorts lowest.
    UnorderedListings,
    /// A directory exists, and answers HEAD, without a marker object.
    RealDirectories,
    /// A backslash in a key is taken for a slash.
    NoBackslashes,
    /// A copy's condition on its source can fail for the current ETag of a multipart object.
    NoMultipartSourceIfMatch,
    /// A dot at the end of a name would be dropped.
    NoTrailingDots,
    /// The credential may not list annotations, and an object that only parts can copy was copied regardless.
    UnreadableAnnotations,
}

impl Quirk {
    pub const ALL: &[Quirk] = &[
        Quirk::UnquotedEtags,
        Quirk::NoPutIfAbsent,
        Quirk::NoPutIfMatch,
        Quirk::NoCompleteIfAbsent,
        Quirk::NoCompleteIfMatch,
        Quirk::NoCopyIfAbsent,
        Quirk::NoCopyIfMatch,
        Quirk::NoDeleteIfMatch,
        Quirk::NoPartCopy,
        Quirk::EqualParts,
        Quirk::UnorderedListings,
        Quirk::RealDirectories,
        Quirk::NoBackslashes,
        Quirk::NoMultipartSourceIfMatch,
        Quirk::NoTrailingDots,
        Quirk::UnreadableAnnotations,
    ];

    /// Returns the name that reports use.
    pub fn name(self) -> &'static str {
        match self {
            Quirk::UnquotedEtags => "unquoted-etags",
            Quirk::NoPutIfAbsent => "no-put-if-absent",
            Quirk::NoPutIfMatch => "no-put-if-match",
            Quirk::NoCompleteIfAbsent => "no-complete-if-absent",
            Quirk::NoCompleteIfMatch => "no-complete-if-match",
            Quirk::NoCopyIfAbsent => "no-copy-if-absent",
            Quirk::NoCopyIfMatch => "no-copy-if-match",
            Quirk::NoDeleteIfMatch => "no-delete-if-match",
            Quirk::NoPartCopy => "no-part-copy",
            Quirk::EqualParts => "equal-parts",
            Quirk::UnorderedListings => "unordered-listings",
            Quirk::RealDirectories => "real-directories",
            Quirk::NoTrailingDots => "no-trailing-dots",
            Quirk::NoBackslashes => "no-backslashes",
            Quirk::NoMultipartSourceIfMatch => "no-multipart-source-if-match",
            Quirk::UnreadableAnnotations => "unreadable-annotations",
        }
    }

    /// Describes what users lose on such a store. `None` if the fallback hides the quirk.
    pub fn weaker_guarantee(self) -> Option<&'static str> {
        Some(match self {
            Quirk::NoPutIfAbsent => {
                "creating a small file can overwrite an object that another program creates at that moment"
            }
            Quirk::NoPutIfMatch => "changing a small file can overwrite another program's write at that moment",
            Quirk::NoCompleteIfAbsent => {
                "creating a large file can overwrite an object that another program creates at that moment"
            }
            Quirk::NoCompleteIfMatch => "changing a large file can overwrite another program's write at that moment",
            Quirk::NoCopyIfAbsent => "a rename can overwrite a target that another program creates meanwhile",
            Quirk::NoCopyIfMatch => "a rename over a file can overwrite another program's concurrent write to it",
            Quirk::NoDeleteIfMatch => "a delete can remove a version that another program writes at that moment",
            Quirk::NoPartCopy => "an append uploads the whole file again",
            Quirk::EqualParts => {
                "a stream is limited to 10,000 parts of one size, and S3 clients must send equal parts"
            }
            Quirk::RealDirectories => "a directory stays listed for a while after its last object is deleted",
            Quirk::NoBackslashes => "a name cannot contain a backslash",
            Quirk::NoTrailingDots => "a name cannot end in a dot",
            Quirk::NoMultipartSourceIfMatch => {
                "a copy of a large file can take a version that another program writes at that moment"
            }
            Quirk::UnreadableAnnotations => {
                "without s3:ListObjectAnnotations, a rename or copy of an object above 5 GB drops any annotations"
            }
            Quirk::UnquotedEtags | Quirk::UnorderedListings => return None,
        })
    }

    const fn bit(self) -> u32 {
        1 << self as u32
    }
}

/// A set of [`Quirk`]s. It keeps the bits of later releases.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Quirks(u32);

impl Quirks {
    pub const NONE: Quirks = Quirks(0);

    pub const fn from_bits(bits: u32) -> Quirks {
        Quirks(bits)
    }

    pub const fn bits(self) -> u32 {
        self.0
    }

    pub const fn with(self, quirk: Quirk) -> Quirks {
        Quirks(self.0 | quirk.bit())
    }

    pub const fn union(self, other: Quirks) -> Quirks {
        Quirks(self.0 | other.0)
    }

    pub const fn contains(self, quirk: Quirk) -> bool {
        self.0 & quirk.bit() != 0
    }

    pub fn iter(self) -> impl Iterator<Item = Quirk> {
        Quirk::ALL.iter().copied().filter(move |quirk| self.contains(*quirk))
    }
}
