//! Tests of JSON Schema validation and compatibility.

use super::*;
use serde_json::json;

fn incompatibilities(reader: &Document, writer: &Document) -> Vec<String> {
    super::incompatibilities(reader, writer, &mut 0)
}

/// Parses JSON in which strings are not quoted.
fn parse(text: &str) -> Document {
    let quote = |word: &regex::Captures<'_>| match serde_json::from_str::<Value>(&word[0]) {
        Ok(_) => word[0].to_string(),
        Err(_) => format!("\"{}\"", &word[0]),
    };
    static WORD: std::sync::LazyLock<regex::Regex> =
        std::sync::LazyLock::new(|| regex::Regex::new(r"[^ ,:{}\[\]]+").unwrap());

    Document {
        root: serde_json::from_str(&WORD.replace_all(text, quote)).expect(text),
        references: Vec::new(),
    }
}

#[test]
fn widening_is_compatible_and_narrowing_is_not() {
    // Each case has a schema, a wider schema, and the problem with the opposite change.
    let cases = "
        {type:integer} | {type:number} | $: the reader's 'type';
        false | true | the reader does not;
        {enum:[a]} | {type:string,enum:[b,a]} | 'enum';
        {const:null} | {enum:[null,1]} | 'const';
        {maxLength:1} | {maxLength:2,minLength:0} | 'maxLength';
        {minItems:2} | {minItems:1} | 'minItems';
        {pattern:a} | {format:date} | 'pattern';
        {exclusiveMinimum:0} | {minimum:0} | 'exclusiveMinimum';
        {maximum:1,exclusiveMaximum:true} | {maximum:1} | 'maximum';
        {maximum:9007199254740992} | {maximum:9007199254740993} | 'maximum';
        {multipleOf:0.3} | {multipleOf:0.1} | 'multipleOf';
        {uniqueItems:true} | {uniqueItems:false} | 'uniqueItems';
        {required:[a]} | {required:[b],properties:{b:{default:1}}} | $.a: the reader requires;
        {properties:{title:{type:string}}} | {properties:{}} | $.title: the reader restricts;
        {additionalProperties:false} | {properties:{a:{}},additionalProperties:false} | $.a:;
        {additionalProperties:false} | {} | $.*:;
        {properties:{ab:{const:1}},additionalProperties:false}
            | {patternProperties:{^a:{type:number}},additionalProperties:false} | $.ab:;
        {patternProperties:{a:{const:1}}} | {patternProperties:{a:{type:number}}} | $.*:;
        {propertyNames:{maxLength:1}} | {propertyNames:{maxLength:2}} | 'propertyNames';
        {dependencies:{a:[b,c]}} | {dependentRequired:{a:[b]}} | $.c:;
        {dependencies:{a:{required:[b]}}} | {dependencies:{a:{}}} | $.b:;
        {items:{type:integer}} | {items:{type:number}} | $[*]:;
        {items:[{}],additionalItems:false} | {prefixItems:[{},{}],items:false} | $[1]:;
        {type:[integer,string]} | {oneOf:[{type:string},{type:number}]} | 'type';
        {oneOf:[{const:1},{const:2}]} | {oneOf:[{const:3},{const:2},{const:1}]} | alternatives;
        {oneOf:[{minimum:1},{maximum:2}]} | {anyOf:[{minimum:1},{maximum:2}]} | replaces;
        {oneOf:[{type:integer},{type:number}]} | {type:number} | overlap;
        {allOf:[{minimum:1},{maximum:2}]} | {allOf:[{minimum:1}]} | 'maximum';
        {not:{type:number}} | {not:{type:integer}} | 'not';
        {if:{const:1},then:false} | {} | 'if';
        {contains:{const:1},maxItems:1} | {contains:{const:1,title:a}} | 'maxItems';
        {unevaluatedProperties:false} | {} | 'unevaluatedProperties';
        {items:{$ref:#},maxItems:1} | {items:{$ref:#}} | 'maxItems';
        {$ref:#/x/a%20b,x:{a\\u0020b:{const:1}}} | {$ref:#n,$defs:{a:{$anchor:n,type:number}}} | 'const'";

    for case in cases.split(';') {
        let parts: Vec<_> = case.split('|').map(str::trim).collect();
        let narrow = parse(parts[0]);
        let wide = parse(parts[1]);
        assert_eq!(incompatibilities(&wide, &narrow).concat(), "", "{case}");

        let problem = incompatibilities(&narrow, &wide).concat();
        assert!(problem.contains(parts[2]), "{case}: {problem}");
    }
}

#[test]
fn change_in_referenced_schema_is_found() {
    let schema = |kind| Document {
        root: json!({"$id": "https://localhost/a/root.json", "items": {"$ref": "b/one.json"}}),
        references: vec![
            ("b/one.json".into(), json!({"$ref": "two.json#/$defs/a"})),
            ("two.json".into(), json!({"$defs": {"a": {"$ref": "#/$defs/b"}, "b": {"type": kind}}})),
        ],
    };
    assert_eq!(incompatibilities(&schema("number"), &schema("integer")).concat(), "");
    assert!(incompatibilities(&schema("integer"), &schema("number"))[0].starts_with("$[*]: "));
}

#[test]
fn malformed_schemas_are_rejected() {
    for (schema, expected) in [
        ("[]", "must be an object or a boolean"),
        ("{properties:{a:{type:text}}}", "'type' at 'a'"),
        ("{required:a}", "array of strings"),
        ("{items:[{maxLength:-1}]}", "nonnegative"),
        ("{$ref:#/missing}", "cannot resolve"),
        ("{$ref:other.json}", "cannot resolve"),
        ("{$ref:#/x,x:{anyOf:[]}}", "nonempty"),
    ] {
        assert!(validate(&parse(schema)).unwrap_err().contains(expected), "{schema}");
    }

    assert_eq!(validate(&parse("{properties:{$ref:{const:{$ref:x}}}}")), Ok(()));
}

#[test]
fn work_and_recursion_are_bounded() {
    let chain = |link: &str, length: usize, last: &str| {
        let link =
            |index| format!("d{index}:{},", link.replace('@', &format!("{{$ref:#/$defs/d{}}}", index + 1)));
        let links: String = (0..length).map(link).collect();
        parse(&format!("{{$ref:#/$defs/d0,$defs:{{{links}d{length}:{{type:{last}}}}}}}"))
    };

    for (link, length, expected) in [
        ("{properties:{a:@,b:@}}", 40, ""),
        ("{properties:{a:@}}", 60, TOO_COMPLEX),
        ("{allOf:[@,@]}", 40, TOO_COMPLEX),
    ] {
        let problems = incompatibilities(&chain(link, length, "number"), &chain(link, length, "integer"));
        assert_eq!(problems.concat(), expected, "{link}");
    }
    assert_eq!(incompatibilities(&parse("{anyOf:[{$ref:#}]}"), &parse("{}")), [TOO_COMPLEX]);
}

#[test]
fn comparisons_share_a_work_limit() {
    use crate::schema::{Comparisons, Schema, SchemaSource, SchemaType};

    let schema =
        |json: Value| Schema::parse(&SchemaSource::new(SchemaType::Json, &json.to_string())).unwrap();
    let reader = schema(json!({"patternProperties": {"a".repeat(500): true}}));
    let writer = schema(json!({"properties": {"b": true}}));
    let mut comparisons = Comparisons::default();
    assert_eq!(comparisons.incompatibilities(&reader, &writer), []);

    let first = (0..100).find_map(|_| comparisons.incompatibilities(&reader, &writer).pop());
    assert_eq!(first.unwrap().kind, "TOO_COMPLEX");
}
