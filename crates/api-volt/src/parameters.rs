//! Adapts the parameters of all-partition calls.
//!
//! For these calls, VoltDB clients specify the destination partition and also prepend a partition key to the
//! parameters. A directed procedure does not declare that key, so it is removed. For a partitioned procedure,
//! the key is replaced if it hashes to a different partition once converted to the declared type.

use std::borrow::Cow;
use tollgate_engine::call::Target;
use tollgate_node::calls::router::{AdmissionError, CallRouter};
use tollgate_procedures::{
    Kind, Procedure,
    parameter::{Parameter, ParameterError, partition_of, replace_null_markers},
};
use tollgate_protocol::volt::invocation::Invocation;
use tollgate_rules::Policy;
use tollgate_schema::{
    codec::{ParamReader, ParamWriter},
    ring::{KeyKind, Ring},
    types::Type,
};

/// The change to apply to a call's parameter set.
pub(crate) enum Adapted {
    AsSent,
    /// Skip the first `bytes` bytes, and overwrite the next two with the new parameter count.
    SkipKey {
        bytes: u32,
        count: i16,
    },
    /// Use this parameter set instead.
    Replaced(Vec<u8>),
}

impl Adapted {
    /// Returns the changed parameter set.
    pub(crate) fn apply(self, set: &[u8]) -> Cow<'_, [u8]> {
        match self {
            Adapted::AsSent => set.into(),
            Adapted::SkipKey { bytes, count } => {
                [&count.to_be_bytes()[..], &set[bytes as usize + 2..]].concat().into()
            }
            Adapted::Replaced(replacement) => replacement.into(),
        }
    }
}

/// Returns the target of a call and the change to apply to its parameters, including inputs and tokens.
#[inline]
pub(crate) fn adapt(
    router: &CallRouter,
    procedure: &Procedure,
    policy: Option<&Policy>,
    call: &Invocation<'_>,
) -> Result<(Target, Adapted), AdmissionError> {
    let Some(set) = replace_null_markers(call.params) else { return route(router, procedure, policy, call) };

    let (target, adapted) = route(router, procedure, policy, &Invocation { params: &set, ..*call })?;
    Ok((target, Adapted::Replaced(adapted.apply(&set).into_owned())))
}

#[inline(always)]
fn route(
    router: &CallRouter,
    procedure: &Procedure,
    policy: Option<&Policy>,
    call: &Invocation<'_>,
) -> Result<(Target, Adapted), AdmissionError> {
    if call.all_partitions && procedure.kind == Kind::Multi {
        let reason = "an all-partition call would repeat this multi-partition procedure; call it once, or \
                      declare it DIRECTED";
        return Err(ParameterError::value("partition", 0, reason).into());
    }
    if procedure.takes_tokens() || procedure.prepared_parameters.is_some() {
        return prepared(router, procedure, policy, call);
    }

    match (procedure.kind, call.destination) {
        (Kind::Single { parameter: 0 }, Some(number)) if call.all_partitions => {
            let partition =
                u16::try_from(number).ok().filter(|&partition| partition < router.ring().partitions());
            let partition = partition.ok_or(AdmissionError::NoSuchPartition(number))?;
            let adapted = with_key_of(router.ring(), partition, &procedure.parameters[0], call.params)?;
            Ok((Target::Partition(partition), adapted))
        }
        (Kind::Directed, _) => {
            let target = router.target_of(procedure, call.params, call.destination)?;
            Ok((target, without_key(procedure.parameters.len(), call.params)?))
        }
        _ => Ok((router.target_of(procedure, call.params, call.destination)?, Adapted::AsSent)),
    }
}

/// Adapts a call whose arguments the router converts.
fn prepared(
    router: &CallRouter,
    procedure: &Procedure,
    policy: Option<&Policy>,
    call: &Invocation<'_>,
) -> Result<(Target, Adapted), AdmissionError> {
    let mut set = Cow::from(call.params);
    if procedure.kind == Kind::Directed {
        set = without_key(procedure.parameters.len(), call.params)?.apply(call.params);
    }

    // The client chose each key for its partition, but the key's token belongs to another.
    if call.all_partitions && policy.is_none() && procedure.kind == (Kind::Single { parameter: 0 }) {
        let reason = "an all-partition call cannot pass tokens; use a DIRECTED procedure";
        return Err(ParameterError::value(&procedure.parameters[0].name, 0, reason).into());
    }

    let set = router.prepare(procedure, policy, &set)?.unwrap_or_else(|| set.into_owned());
    Ok((router.target_of(procedure, &set, call.destination)?, Adapted::Replaced(set)))
}

/// Removes the partition key, if any, that precedes a directed procedure's declared parameters.
fn without_key(declared: usize, params: &[u8]) -> Result<Adapted, AdmissionError> {
    let mut reader = ParamReader::new(params).map_err(ParameterError::from)?;
    if reader.total() != declared + 1 {
        return Ok(Adapted::AsSent);
    }

    reader.next_param().map_err(ParameterError::from)?;
    // The new count overwrites the two bytes before the remaining parameters. These always exist, because the
    // old count alone occupies two bytes.
    let bytes = (params.len() - reader.rest().len() - 2) as u32;
    Ok(Adapted::SkipKey { bytes, count: declared as i16 })
}

/// Replaces a key that does not hash to `partition` with a key of the declared type that does.
fn with_key_of(
    ring: &Ring,
    partition: u16,
    key: &Parameter,
    params: &[u8],
) -> Result<Adapted, AdmissionError> {
    let mut reader = ParamReader::new(params).map_err(ParameterError::from)?;
    let Some(raw) = reader.next_param().map_err(ParameterError::from)? else { return Ok(Adapted::AsSent) };
    if partition_of(ring, key.column_type, &raw) == Ok(partition) {
        return Ok(Adapted::AsSent);
    }

    let of_kind = |kind| ring.keys(kind)[usize::from(partition)];
    let mut first = Vec::new();
    let mut writer = ParamWriter::new(&mut first);
    match key.column_type {
        Type::Varchar { .. } => writer.put_str(&of_kind(KeyKind::Varchar).to_string()),
        Type::Varbinary { .. } => writer.put_bytes(&of_kind(KeyKind::Varbinary).to_be_bytes()),
        Type::Uuid => {
            let mut keys = (0..u32::MAX).map(|number| format!("{number:08x}-0000-0000-0000-000000000000"));
            writer.put_str(
                &keys.find(|key| ring.partition_of_bytes(key.as_bytes()) == partition).unwrap_or_default(),
            )
        }
        _ => writer.put_i32(of_kind(KeyKind::Integer)),
    };
    writer.finish();

    first[..2].copy_from_slice(&params[..2]);
    first.extend_from_slice(reader.rest());
    Ok(Adapted::Replaced(first))
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngExt, SeedableRng, rngs::SmallRng};
    use tollgate_schema::{codec::RawParam, types::VARCHAR_DEFAULT, value::Value};

    fn set(values: &[Value]) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut writer = ParamWriter::new(&mut bytes);
        for value in values {
            writer.put_value(value);
        }

        writer.finish();
        bytes
    }

    fn parameter(column_type: Type) -> Parameter {
        Parameter { name: "key".into(), column_type, nullable: false, omittable: false }
    }

    #[test]
    fn adapted_key_hashes_to_partition_and_other_parameters_are_unchanged() {
        let ring = Ring::new(7);
        let mut rng = SmallRng::seed_from_u64(3);
        for _ in 0..2000 {
            let types =
                [Type::SmallInt, Type::Integer, Type::BigInt, VARCHAR_DEFAULT, Type::Varbinary { max: 20 }];
            let key = parameter(types[rng.random_range(0..types.len())]);
            let sent = match rng.random_range(0..4) {
                0 => Value::Varchar(rng.random_range(0..500).to_string()),
                1 => Value::Varbinary(rng.random::<[u8; 4]>().to_vec()),
                2 => Value::Null,
                _ => Value::Integer(rng.random_range(-500..500)),
            };

            let rest = [Value::Varchar("rest".into()), Value::BigInt(rng.random_range(0..9))];
            let values = [&[sent][..], &rest[..rng.random_range(0..3)]].concat();
            let params = set(&values);
            let partition = rng.random_range(0..7);
            let adapted = match with_key_of(&ring, partition, &key, &params).expect("valid parameter set") {
                Adapted::AsSent => params,
                Adapted::Replaced(params) => params,
                Adapted::SkipKey { .. } => panic!("the key must not be removed"),
            };

            let mut reader = ParamReader::new(&adapted).expect("valid parameter set");
            let first = reader.next_param().expect("valid parameter").expect("the key is present");
            assert_eq!(partition_of(&ring, key.column_type, &first), Ok(partition), "{values:?} as {key:?}");

            for value in &values[1..] {
                let raw = reader.next_param().expect("valid parameter").expect("no parameter was dropped");
                assert_eq!(raw.to_value().as_ref(), Some(value));
            }

            reader.finish().expect("no parameter was added");
        }
    }

    #[test]
    fn key_is_removed_for_directed_procedure() {
        let params = set(&[Value::Integer(300), Value::Varchar("own".into())]);
        let Ok(Adapted::SkipKey { bytes, count }) = without_key(1, &params) else {
            panic!("expected the key to be removed")
        };

        let mut remaining = params[bytes as usize..].to_vec();
        remaining[..2].copy_from_slice(&count.to_be_bytes());
        let mut reader = ParamReader::new(&remaining).expect("valid parameter set");
        assert_eq!(reader.next_param(), Ok(Some(RawParam::Varchar("own"))));
        assert!(matches!(without_key(2, &params), Ok(Adapted::AsSent)));
    }
}
