//! The codecs of record batches, all with limits.
//!
//! Compressed records are read as a stream ([`Reader`], [`Limited`]), so a small malicious batch cannot fill the memory. Ids and
//! names are those of Kafka's `compression.type`. The formats are those that Java's libraries read and write: gzip members,
//! Snappy in the framing of the Java library ([`xerial`]), standard LZ4 frames with independent blocks, and Zstandard frames.
//!
//! A stream can also take long without giving any output. The reader counts that work too, and limits it (`setup.rs`).
//!
//! The reader accepts a few streams that Java's libraries cannot read, because a log may already have them. Producers must not add
//! more (`Reader::check_java_can_read`).

mod gzip;
#[cfg(test)]
mod java_tests;
mod lz4;
mod setup;
#[cfg(test)]
mod setup_tests;
pub mod xerial;
mod zstandard;

use std::io::{self, Cursor, Read, Write};

use bytes::Bytes;

use self::setup::Setup;

/// Largest window that a Zstandard frame may ask for, as a power of two: 128 MiB, which level 22 uses and Java's
/// library accepts. The window is only touched as far as output really goes.
const ZSTD_WINDOW_LOG_MAX: u32 = 27;

/// Level of Zstandard when none is given, as in Kafka.
const ZSTD_LEVEL_DEFAULT: i32 = 3;

/// Higher levels count as this one. Level 22 needs ten times as long as this for a few percent, and a client may choose the level of its topic.
const ZSTD_LEVEL_MAX: i32 = 12;

/// Level of gzip when none is given, as in Java.
const GZIP_LEVEL_DEFAULT: u32 = 6;

/// Higher levels count as this one. For a random text of a few letters, level 9 needs up to thirty times as long as this: more than a
/// second for each megabyte.
const GZIP_LEVEL_MAX: u32 = 6;

/// Java's readers of gzip and Snappy call themselves for each empty stream that they pass, so many more overflow their stack.
const EMPTY_STREAMS_MAX: usize = 1_000;

/// Bytes copied at a time from one codec to another.
const COPY_BUFFER_BYTES: usize = 16 * 1024;

/// Largest snappy block of plain text (raw blocks of a whole batch, as librdkafka writes them); 64 MiB.
pub const SNAPPY_BLOCK_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Why a codec refused.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CompressionError {
    /// Attribute bits that name no codec.
    #[error("unknown compression codec {0}")]
    UnknownCodec(i16),
    /// A level outside the codec's range.
    #[error("{codec} does not support compression level {level}")]
    Level {
        /// The codec.
        codec: &'static str,
        /// The level asked for.
        level: i32,
    },
    /// Bytes that the codec cannot read.
    #[error("the compressed data is damaged: {0}")]
    Damaged(String),
    /// See `Reader::check_java_can_read`.
    #[error("Java clients cannot read the compressed data: {0}")]
    UnreadableInJava(&'static str),
    /// More output than the caller allows.
    #[error("the decompressed data is larger than the limit of {limit} bytes")]
    OutputLimit {
        /// The limit, bytes.
        limit: u64,
    },
    /// So many frames, blocks or tables for so little data that no ordinary encoder has written them.
    #[error("the compressed data has too many blocks for its size")]
    TooManyBlocks,
    /// More setup than the caller allows; see [`Reader::setup_bytes`].
    #[error("the compressed data has more blocks than the limit allows")]
    SetupLimit,
    /// A block claims more plain bytes than is allowed or than its compressed bytes could hold.
    #[error(
        "a compressed block claims to contain {claimed} bytes, but at most {limit} are \
             allowed"
    )]
    BlockTooLarge {
        /// The claim, bytes.
        claimed: u64,
        /// The bound, bytes.
        limit: u64,
    },
}

impl CompressionError {
    /// Takes the named error out of the one that `Read` can give.
    pub(crate) fn from_read(error: io::Error) -> Self {
        match error.downcast::<Self>() {
            Ok(named) => named,
            Err(other) => Self::Damaged(other.to_string()),
        }
    }
}

impl From<CompressionError> for io::Error {
    fn from(error: CompressionError) -> Self {
        Self::other(error)
    }
}

fn damaged(what: &str) -> io::Error {
    CompressionError::Damaged(what.to_owned()).into()
}

/// A codec of record batches.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, Default)]
pub enum Codec {
    /// Plain records.
    #[default]
    None,
    /// RFC 1952.
    Gzip,
    /// Snappy, raw or in Java's framing.
    Snappy,
    /// LZ4 frames.
    Lz4,
    /// Zstandard (KIP-110).
    Zstd,
}

impl Codec {
    /// Every codec, in the order of the ids.
    pub const ALL: [Self; 5] = [Self::None, Self::Gzip, Self::Snappy, Self::Lz4, Self::Zstd];

    /// The bits of a batch's attributes that hold the codec.
    pub const ATTRIBUTE_MASK: i16 = 7;

    /// The codec of a batch with these attributes.
    pub fn from_attributes(attributes: i16) -> Result<Self, CompressionError> {
        match attributes & Self::ATTRIBUTE_MASK {
            0 => Ok(Self::None),
            1 => Ok(Self::Gzip),
            2 => Ok(Self::Snappy),
            3 => Ok(Self::Lz4),
            4 => Ok(Self::Zstd),
            other => Err(CompressionError::UnknownCodec(other)),
        }
    }

    /// The attribute bits.
    pub fn id(self) -> i16 {
        match self {
            Self::None => 0,
            Self::Gzip => 1,
            Self::Snappy => 2,
            Self::Lz4 => 3,
            Self::Zstd => 4,
        }
    }

    /// Kafka's name: `none`, `gzip`, `snappy`, `lz4`, `zstd`.
    pub fn name(self) -> &'static str {
        match self {
            Self::None => "none",
            Self::Gzip => "gzip",
            Self::Snappy => "snappy",
            Self::Lz4 => "lz4",
            Self::Zstd => "zstd",
        }
    }

    /// The codec of a name; `uncompressed` (as topics say it) is `none` too.
    pub fn from_name(name: &str) -> Option<Self> {
        match name {
            "uncompressed" => Some(Self::None),
            name => Self::ALL.into_iter().find(|codec| codec.name() == name),
        }
    }
}

/// Decompresses as a stream. Concatenated gzip members and Zstandard frames are read on, as Java does.
pub struct Reader<B: AsRef<[u8]>>(Kind<B>);

enum Kind<B: AsRef<[u8]>> {
    Plain(Cursor<B>),
    Gzip(Box<gzip::Reader<B>>),
    /// Snappy has no tables, and a block cannot claim much more memory than its size.
    Snappy(xerial::Reader<Cursor<B>>),
    Lz4 {
        reader: Box<lz4::Reader<B>>,
        setup_bytes: u64,
    },
    Zstd(zstd::stream::read::Decoder<'static, zstandard::Blocks<B>>),
}

impl<B: AsRef<[u8]>> Reader<B> {
    /// A reader of `compressed`.
    pub fn new(codec: Codec, compressed: B) -> Result<Self, CompressionError> {
        Self::with_setup_limit(codec, compressed, u64::MAX)
    }

    /// The same, but it ends with [`CompressionError::SetupLimit`] as soon as [`Self::setup_bytes`] exceeds `limit`.
    pub fn with_setup_limit(codec: Codec, compressed: B, limit: u64) -> Result<Self, CompressionError> {
        let mut setup = Setup::new(compressed.as_ref().len(), limit);
        Ok(Self(match codec {
            Codec::None => Kind::Plain(Cursor::new(compressed)),
            Codec::Gzip => Kind::Gzip(Box::new(gzip::Reader::new(compressed, setup))),
            Codec::Snappy => Kind::Snappy(xerial::Reader::new(Cursor::new(compressed))),
            Codec::Lz4 => match lz4::reader(compressed)? {
                (_, setup_bytes) if setup_bytes > limit => return Err(CompressionError::SetupLimit),
                (reader, setup_bytes) => Kind::Lz4 { reader: Box::new(reader), setup_bytes },
            },
            Codec::Zstd => {
                setup.charge(zstandard::DECODER_BYTES)?;
                let mut decoder =
                    zstd::stream::read::Decoder::with_buffer(zstandard::Blocks::new(compressed, setup))
                        .map_err(CompressionError::from_read)?;
                decoder.window_log_max(ZSTD_WINDOW_LOG_MAX).map_err(CompressionError::from_read)?;
                Kind::Zstd(decoder)
            }
        }))
    }

    /// Estimated time that frames, blocks and tables have taken so far, as the number of uncompressed bytes that can be checked in
    /// that time.
    pub fn setup_bytes(&self) -> u64 {
        match &self.0 {
            Kind::Plain(_) | Kind::Snappy(_) => 0,
            Kind::Gzip(reader) => reader.setup.bytes(),
            Kind::Lz4 { setup_bytes, .. } => *setup_bytes,
            Kind::Zstd(reader) => reader.get_ref().setup.bytes(),
        }
    }

    /// Refuses a stream that would stop every Java consumer of its partition. Call it after reading to the end.
    ///
    /// It does not look at how the last match of an LZ4 block ends, because that would take a second pass over all blocks. No ordinary
    /// encoder gets that wrong.
    pub(crate) fn check_java_can_read(&self) -> Result<(), CompressionError> {
        let flaw = match &self.0 {
            Kind::Plain(_) => None,
            Kind::Gzip(reader) => reader.flaw_for_java(),
            Kind::Snappy(reader) => reader.flaw_for_java,
            Kind::Lz4 { reader, .. } => lz4::flaw_for_java(reader),
            Kind::Zstd(reader) => reader.get_ref().flaw_for_java,
        };
        flaw.map_or(Ok(()), |flaw| Err(CompressionError::UnreadableInJava(flaw)))
    }
}

impl<B: AsRef<[u8]>> Read for Reader<B> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match &mut self.0 {
            Kind::Plain(reader) => reader.read(buffer),
            Kind::Gzip(reader) => reader.read(buffer),
            Kind::Snappy(reader) => reader.read(buffer),
            Kind::Lz4 { reader, .. } => reader.read(buffer),
            Kind::Zstd(reader) => {
                let read = reader.read(buffer)?;
                reader.get_mut().setup.count_output(read);
                Ok(read)
            }
        }
    }
}

/// Ends a stream with [`CompressionError::OutputLimit`] as soon as it gives more than `limit` bytes.
pub struct Limited<R> {
    reader: R,
    limit: u64,
    passed: u64,
}

impl<R: Read> Limited<R> {
    /// Limits `reader` to `limit` bytes.
    pub fn new(reader: R, limit: u64) -> Self {
        Self { reader, limit, passed: 0 }
    }

    pub(crate) fn reader(&self) -> &R {
        &self.reader
    }
}

impl<R: Read> Read for Limited<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.reader.read(buffer)?;
        self.passed += read as u64;
        if self.passed > self.limit {
            return Err(CompressionError::OutputLimit { limit: self.limit }.into());
        }
        Ok(read)
    }
}

/// Decompresses into memory, at most `limit` bytes.
pub fn decompress(codec: Codec, compressed: &[u8], limit: usize) -> Result<Bytes, CompressionError> {
    let mut plain = Vec::new();
    Limited::new(Reader::new(codec, compressed)?, limit as u64)
        .read_to_end(&mut plain)
        .map_err(CompressionError::from_read)?;
    Ok(plain.into())
}

/// Compresses in memory. `level` is Kafka's `compression.<codec>.level`; none is the codec's default.
pub fn compress(codec: Codec, level: Option<i32>, plain: &[u8]) -> Result<Vec<u8>, CompressionError> {
    let sink = Sink { bytes: Vec::with_capacity(plain.len() / 2 + 64), limit: usize::MAX };
    let mut writer = Writer::new(codec, level, plain.len() as u64, sink)?;
    writer.write_all(plain).map_err(CompressionError::from_read)?;
    writer.finish()
}

/// Brings compressed bytes from one codec into another as a stream: holds the result and two small windows only.
/// Neither more than `plain_limit` bytes between, nor more than `output_limit` bytes behind `prefix` may come out.
pub fn transcode(
    from: Codec,
    compressed: &[u8],
    to: Codec,
    level: Option<i32>,
    prefix: &[u8],
    plain_limit: u64,
    output_limit: usize,
) -> Result<Vec<u8>, CompressionError> {
    let reader = || Reader::new(from, compressed).map(|reader| Limited::new(reader, plain_limit));
    // Reading twice costs little beside compressing, and less than tables that are too large.
    let plain_bytes = match to {
        Codec::Zstd => io::copy(&mut reader()?, &mut io::sink()).map_err(CompressionError::from_read)?,
        _ => 0,
    };
    let mut reader = reader()?;
    let mut bytes = Vec::with_capacity(prefix.len() + compressed.len().min(output_limit));
    bytes.extend_from_slice(prefix);
    let sink = Sink { bytes, limit: output_limit.saturating_add(prefix.len()) };
    let mut writer = Writer::new(to, level, plain_bytes, sink)?;
    let mut buffer = vec![0; COPY_BUFFER_BYTES];
    loop {
        let read = reader.read(&mut buffer).map_err(CompressionError::from_read)?;
        if read == 0 {
            return writer.finish();
        }
        writer.write_all(&buffer[..read]).map_err(CompressionError::from_read)?;
    }
}

/// Collects output up to a limit.
struct Sink {
    bytes: Vec<u8>,
    limit: usize,
}

impl Write for Sink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if bytes.len() > self.limit - self.bytes.len().min(self.limit) {
            return Err(CompressionError::OutputLimit { limit: self.limit as u64 }.into());
        }
        self.bytes.extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

enum Writer {
    Plain(Sink),
    Gzip(Box<flate2::write::GzEncoder<Sink>>),
    Snappy(Box<xerial::Writer<Sink>>),
    Lz4(Box<lz4_flex::frame::FrameEncoder<Sink>>),
    Zstd(zstd::stream::write::Encoder<'static, Sink>),
}

impl Writer {
    /// Zstandard makes its tables as large as `plain_bytes` need: for an unknown size, they take up to 700 MB.
    fn new(codec: Codec, level: Option<i32>, plain_bytes: u64, sink: Sink) -> Result<Self, CompressionError> {
        Ok(match codec {
            Codec::None => Self::Plain(sink),
            Codec::Gzip => {
                let level = gzip_level(level)?;
                Self::Gzip(Box::new(flate2::write::GzEncoder::new(sink, flate2::Compression::new(level))))
            }
            Codec::Snappy => Self::Snappy(Box::new(xerial::Writer::new(sink))),
            // The crate has one speed: Kafka's levels 1 to 17 are accepted and give the same frames.
            Codec::Lz4 => {
                let frame = lz4_flex::frame::FrameInfo::new()
                    .block_size(lz4_flex::frame::BlockSize::Max64KB)
                    .block_mode(lz4_flex::frame::BlockMode::Independent);
                Self::Lz4(Box::new(lz4_flex::frame::FrameEncoder::with_frame_info(frame, sink)))
            }
            Codec::Zstd => {
                let level = level.unwrap_or(ZSTD_LEVEL_DEFAULT);
                if !zstd::compression_level_range().contains(&level) {
                    return Err(CompressionError::Level { codec: "zstd", level });
                }
                let mut encoder = zstd::stream::write::Encoder::new(sink, level.min(ZSTD_LEVEL_MAX))
                    .map_err(CompressionError::from_read)?;
                encoder.set_pledged_src_size(Some(plain_bytes)).map_err(CompressionError::from_read)?;
                Self::Zstd(encoder)
            }
        })
    }

    fn finish(self) -> Result<Vec<u8>, CompressionError> {
        let sink = match self {
            Self::Plain(sink) => sink,
            Self::Gzip(writer) => writer.finish().map_err(CompressionError::from_read)?,
            Self::Snappy(writer) => writer.finish().map_err(CompressionError::from_read)?,
            Self::Lz4(writer) => {
                writer.finish().map_err(|error| CompressionError::from_read(io::Error::from(error)))?
            }
            Self::Zstd(writer) => writer.finish().map_err(CompressionError::from_read)?,
        };
        Ok(sink.bytes)
    }
}

impl Write for Writer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        match self {
            Self::Plain(writer) => writer.write(bytes),
            Self::Gzip(writer) => writer.write(bytes),
            Self::Snappy(writer) => writer.write(bytes),
            Self::Lz4(writer) => writer.write(bytes),
            Self::Zstd(writer) => writer.write(bytes),
        }
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Kafka's levels are 1 to 9, and -1 for the default.
fn gzip_level(level: Option<i32>) -> Result<u32, CompressionError> {
    match level {
        None | Some(-1) => Ok(GZIP_LEVEL_DEFAULT),
        Some(level @ 1..=9) => Ok(level.unsigned_abs().min(GZIP_LEVEL_MAX)),
        Some(level) => Err(CompressionError::Level { codec: "gzip", level }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_codec_round_trips() {
        for length in [0, 1, 100, 32 * 1024, 32 * 1024 + 1, 300_000] {
            let plain: Vec<u8> = (0..length).map(|i: u32| (i / 7 % 251).to_le_bytes()[0]).collect();
            for codec in Codec::ALL {
                let compressed = compress(codec, None, &plain).unwrap();
                assert_eq!(decompress(codec, &compressed, plain.len()).unwrap(), plain, "{codec:?} {length}");
            }
        }
    }

    #[test]
    fn output_beyond_the_limit_is_a_named_error() {
        for codec in Codec::ALL {
            let compressed = compress(codec, None, &vec![0; 100_000]).unwrap();
            let error = decompress(codec, &compressed, 99_999).unwrap_err();
            assert_eq!(error, CompressionError::OutputLimit { limit: 99_999 }, "{codec:?}");
        }
    }

    #[test]
    fn transcoding_beyond_the_output_limit_is_a_named_error() {
        let compressed = compress(Codec::Zstd, None, &vec![0; 100_000]).unwrap();
        let error =
            transcode(Codec::Zstd, &compressed, Codec::None, None, b"", u64::MAX, 50_000).unwrap_err();
        assert_eq!(error, CompressionError::OutputLimit { limit: 50_000 });
        let gzip =
            transcode(Codec::Zstd, &compressed, Codec::Gzip, Some(9), b"head", u64::MAX, 50_000).unwrap();
        assert_eq!(&gzip[..4], b"head");
        assert_eq!(decompress(Codec::Gzip, &gzip[4..], 100_000).unwrap(), vec![0; 100_000]);
    }

    /// Its tables are as large as the records need, and not 700 MB for each batch.
    #[test]
    fn zstandard_is_told_the_size_of_what_it_compresses() {
        let plain = vec![7; 21_000];
        let gzip = compress(Codec::Gzip, None, &plain).unwrap();
        let zstd = transcode(Codec::Gzip, &gzip, Codec::Zstd, Some(22), b"", u64::MAX, 50_000).unwrap();
        for frame in [zstd, compress(Codec::Zstd, Some(22), &plain).unwrap()] {
            assert_eq!(zstd::zstd_safe::get_frame_content_size(&frame).ok().flatten(), Some(21_000));
            assert_eq!(decompress(Codec::Zstd, &frame, plain.len()).unwrap(), plain);
        }
    }

    #[test]
    fn the_slowest_levels_of_gzip_are_not_used() {
        let plain: Vec<u8> = (0..20_000_u32).map(|i| u8::from((i * i).count_ones() % 2 == 0)).collect();
        let gzip = |level| compress(Codec::Gzip, Some(level), &plain).unwrap();
        assert_eq!([1, 7, 8, 9].map(|level| gzip(level) == gzip(6)), [false, true, true, true]);
    }

    #[test]
    fn levels_outside_the_range_are_refused() {
        assert!(compress(Codec::Gzip, Some(10), b"x").is_err());
        assert!(compress(Codec::Gzip, Some(0), b"x").is_err());
        assert!(compress(Codec::Zstd, Some(23), b"x").is_err());
        assert!(compress(Codec::Zstd, Some(-5), b"x").is_ok());
    }
}
