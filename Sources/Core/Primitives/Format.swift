/// The format version of all data that nodes store or exchange: the journal, the `view` file, gossip and peer links.
///
/// The version increases only when an encoding that an earlier release reads or writes changes. Adding a numbered field
/// (`ByteWriter.writeField`) needs no new version. A test compares each version's encodings with recorded bytes.
public enum Format {
    /// The format of Apus 1.0, which has no numbered fields. Nodes read this format from journals and the `view` file,
    /// but never write it.
    public static let first: UInt16 = 1
    public static let current: UInt16 = 2
}
