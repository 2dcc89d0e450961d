extension Codec {
    /// Creates a codec from one description of a value's fields, which is used for encoding and for decoding:
    ///
    ///     .record { try Ledger(id: $0.next(\.id, .ledgerID), unfinished: $0.next(\.unfinished, .varint)) }
    ///
    /// The fields are encoded in the order in which `describe` evaluates them.
    ///
    /// - Parameter isExtensible: Whether a zero byte ends the value, so that later releases can add numbered fields to it.
    ///   The last value of a message needs no such byte.
    public static func record(
        isExtensible: Bool = false, _ describe: @escaping @Sendable (inout RecordCoder<Value>) throws -> Value
    ) -> Codec {
        .init { writer, value in
            var coder = RecordCoder(value: value)
            swap(&coder.writer, &writer)
            _ = try? describe(&coder)  // Dropped: the copy of the value. The coder throws only while it decodes.
            swap(&coder.writer, &writer)
            if isExtensible { writer.writeEndOfFields() }
        } _: { reader in
            var coder = RecordCoder<Value>(value: nil, reader: reader)
            defer { reader = coder.reader }
            let value = try describe(&coder)
            if isExtensible { try coder.reader.skipFields() }
            if coder.hasNumberedFields { _ = try coder.reader.seekField(.max, after: &coder.lastFieldNumber) }
            return value
        }
    }
}

/// Encodes or decodes the fields of one value. Each method returns the field: while encoding, it has taken the field from
/// the value and written it, and while decoding, it has read it.
public struct RecordCoder<Value> {
    /// The value to encode. Nil while decoding.
    fileprivate let value: Value?
    fileprivate var writer = ByteWriter()
    fileprivate var reader = ByteReader([])
    fileprivate var hasNumberedFields = false
    fileprivate var lastFieldNumber: UInt64 = 0

    /// The next fixed field.
    public mutating func next<Part>(_ get: (Value) -> Part, _ codec: Codec<Part>) throws -> Part {
        guard let value else { return try codec.read(&reader) }
        let part = get(value)
        codec.write(&writer, part)
        return part
    }

    /// A numbered field, which is omitted if it is nil. Numbered fields follow the fixed ones in ascending order, and
    /// extend to the end of the message. See `NumberedFields.swift`.
    public mutating func field<Part>(
        _ number: UInt64, _ get: (Value) -> Part?, _ codec: Codec<Part>, isEssential: Bool = false
    ) throws -> Part? {
        if let value {
            guard let part = get(value) else { return nil }
            writer.writeField(number, isEssential: isEssential) { codec.write(&$0, part) }
            return part
        }
        hasNumberedFields = true
        guard let end = try reader.seekField(number, after: &lastFieldNumber) else { return nil }
        let part = try codec.read(&reader)
        try reader.finishField(endingAt: end)
        return part
    }

    /// A numbered field that is omitted if it has the default value. The default is part of the format.
    public mutating func field<Part: Equatable>(
        _ number: UInt64, _ get: (Value) -> Part, _ codec: Codec<Part>, default absent: Part, isEssential: Bool = false
    ) throws -> Part {
        try field(number, { Optional(get($0)).flatMap { $0 == absent ? nil : $0 } }, codec, isEssential: isEssential)
            ?? absent
    }

    /// A numbered field that adds a property to each element of an earlier list, whose elements are not extensible.
    public mutating func field<Element, Part>(
        _ number: UInt64, adding property: WritableKeyPath<Element, Part?>, to elements: inout [Element],
        _ codec: Codec<Part>, _ name: String
    ) throws {
        let own = elements.compactMap { $0[keyPath: property] }
        let list = codec.array(upTo: elements.count, name)
        guard let parts = try field(number, { _ in own.isEmpty ? nil : own }, list) else { return }
        try require(parts.count == elements.count, name)
        for (index, part) in parts.enumerated() { elements[index][keyPath: property] = part }
    }

    /// Rejects the decoded value unless `condition` holds.
    public func require(_ condition: Bool, _ name: String) throws {
        if value == nil, !condition { throw WireError.invalid(name) }
    }
}
