/*
 * packing.c - a part as the bytes in which it is stored.
 *
 * PostgreSQL trusts every length and offset in a jsonb.  So one that arrives is
 * checked against the form that utils/jsonb.h describes, before anything reads it.
 */
#include "postgres.h"

#include "access/detoast.h"
#include "access/toast_compression.h"
#include "access/toast_internals.h"
#include "mb/pg_wchar.h"
#include "miscadmin.h"

#include "packing.h"

#ifdef USE_LZ4
#define METHOD TOAST_LZ4_COMPRESSION
#else
#define METHOD TOAST_PGLZ_COMPRESSION
#endif

#ifdef WORDS_BIGENDIAN
#define BYTE_ORDER_NAME "be"
#else
#define BYTE_ORDER_NAME "le"
#endif

/* In the first word of a numeric.  Without it, a second word follows. */
#define NUMERIC_IS_BRIEF 0x8000

Datum
compressed_content(Jsonb *content)
{
	Datum		compressed = toast_compress_datum(JsonbPGetDatum(content), METHOD);

	return compressed ? compressed : JsonbPGetDatum(content);
}

char *
own_dialect(void)
{
	return psprintf("%s %s %s", GetCompressionMethodName(METHOD), BYTE_ORDER_NAME, GetDatabaseEncodingName());
}

Datum
packed_content(Datum content)
{
	struct varlena *value = (struct varlena *) DatumGetPointer(content);
	bytea	   *packed;

	if (VARATT_IS_EXTERNAL(value))
		value = detoast_external_attr(value);
	if (!VARATT_IS_COMPRESSED(value))
		value = (struct varlena *) DatumGetPointer(compressed_content(DatumGetJsonbP(PointerGetDatum(value))));
	packed = palloc(VARHDRSZ + VARSIZE(value));
	SET_VARSIZE(packed, VARHDRSZ + VARSIZE(value));
	memcpy(VARDATA(packed), value, VARSIZE(value));
	return PointerGetDatum(packed);
}

static void
expect_of_part(bool condition)
{
	if (!condition)
		ereport(ERROR,
				(errcode(ERRCODE_DATA_CORRUPTED),
				 errmsg("a part of a batch has arrived damaged"),
				 errhint("Drop the slot of this link in the sending region.  The batch is then sent again.")));
}

static void
check_numeric(const char *number, uint32 size)
{
	uint32		header_size;
	uint16		first_word;

	expect_of_part(size > sizeof(uint16) && !VARATT_IS_EXTERNAL(number) && !VARATT_IS_COMPRESSED(number));
	header_size = VARATT_IS_SHORT(number) ? VARHDRSZ_SHORT : VARHDRSZ;
	expect_of_part(size >= header_size + sizeof(uint16) && VARSIZE_ANY(number) == size);
	memcpy(&first_word, number + header_size, sizeof(uint16));
	expect_of_part(first_word & NUMERIC_IS_BRIEF || size >= header_size + 2 * sizeof(uint16));
}

static void
check_container(const JsonbContainer *container, uint32 size)
{
	uint32		key_count;
	uint32		count;
	uint32		start = 0;
	const char *data;

	check_stack_depth();
	expect_of_part(size >= sizeof(uint32));
	expect_of_part((container->header & ~JB_CMASK) == JB_FOBJECT || (container->header & ~JB_CMASK) == JB_FARRAY);
	key_count = JsonContainerIsObject(container) ? JsonContainerSize(container) : 0;
	count = key_count + JsonContainerSize(container);
	expect_of_part(count < size / sizeof(JEntry));
	data = (const char *) &container->children[count];
	size -= (count + 1) * sizeof(JEntry);
	for (uint32 index = 0; index < count; index++)
	{
		JEntry		entry = container->children[index];
		uint32		end = JBE_OFFLENFLD(entry) + (JBE_HAS_OFF(entry) ? 0 : start);

		if (JBE_ISNUMERIC(entry) || JBE_ISCONTAINER(entry))
			start = INTALIGN(start);
		expect_of_part(start <= end && end <= size && (index >= key_count || JBE_ISSTRING(entry)));
		if (JBE_ISSTRING(entry))
			expect_of_part(pg_verifymbstr(data + start, (int) (end - start), true));
		else if (JBE_ISNUMERIC(entry))
			check_numeric(data + start, end - start);
		else if (JBE_ISCONTAINER(entry))
			check_container((const JsonbContainer *) (data + start), end - start);
		else
			expect_of_part(JBE_ISNULL(entry) || JBE_ISBOOL(entry));
		start = end;
	}
}

Jsonb *
unpacked_content(Datum packed, Datum *stored)
{
	bytea	   *bytes = DatumGetByteaPP(packed);
	Size		size = VARSIZE_ANY_EXHDR(bytes);
	struct varlena *value = memcpy(palloc(size), VARDATA_ANY(bytes), size);
	Jsonb	   *content;

	expect_of_part(size >= VARHDRSZ_COMPRESSED && VARATT_IS_4B(value) && VARSIZE(value) == size);
	expect_of_part(!VARATT_IS_COMPRESSED(value) || VARDATA_COMPRESSED_GET_COMPRESS_METHOD(value) <= TOAST_LZ4_COMPRESSION_ID);
	*stored = PointerGetDatum(value);
	content = DatumGetJsonbP(*stored);
	check_container(&content->root, VARSIZE(content) - VARHDRSZ);
	return content;
}
